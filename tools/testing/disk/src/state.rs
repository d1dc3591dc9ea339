//! The state machine of a simulated device: submits and performs operations.

mod durability;

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::mem;
use std::path::{Path, PathBuf};
use std::rc::{Rc, Weak};

use super::contents::{Change, Contents, NameChange, Node};
use super::crash::Unflushed;
use super::fault::{Delay, Fault, FaultInjector, Faultless, IoOutcome, Request};
use super::image::Image;
use reeve_engine::disk::{
    Action, AlignedBuffer, BLOCK_BYTES, Completion, DiskError, FileHandle, Operation, Outcome,
};

/// The due time of an operation that is held back until the test releases it.
const NEVER_DUE: u64 = u64::MAX;

/// A process attached to the device.
#[derive(Debug, Default)]
pub(super) struct Process {
    pub(super) alive: bool,
    files: BTreeMap<u32, OpenFile>,
    next_file: u32,
    pub(super) finished: Vec<Completion>,
    pub(super) outstanding: usize,
}

#[derive(Debug, Clone)]
struct OpenFile {
    inode: u64,
    path: PathBuf,
    write: bool,
    direct: bool,
}

/// An operation submitted and not yet performed.
#[derive(Debug)]
struct PendingOperation {
    process: usize,
    token: u64,
    operation: Operation,
    target: Option<OpenFile>,
    fault: Option<Fault>,
}

/// The complete state of a simulated device.
pub(super) struct State {
    /// The state that processes see.
    pub(super) visible: Contents,
    /// The state after a power loss in which every unsynced change is lost.
    pub(super) durable: Contents,
    pub(super) unflushed: Vec<Unflushed>,
    /// Keyed by due time, then operation number.
    pending: BTreeMap<(u64, u64), PendingOperation>,
    pub(super) processes: Vec<Process>,
    pub(super) injector: Box<dyn FaultInjector>,
    pub(super) now: u64,
    pub(super) operations: u64,
    pub(super) capacity: u64,
    pub(super) powered: bool,
    pub(super) supports_direct: bool,
    pub(super) supports_fallocate: bool,
    /// Writes overwrite in place. False simulates a copy-on-write file system.
    pub(super) overwrites: bool,
    /// For each mapping, its inode and the place for the file's contents once nothing else refers to the file.
    pub(super) mappings: Vec<(u64, Weak<OnceCell<Image>>)>,
    next_inode: u64,
}

impl State {
    pub(super) fn new(contents: Contents) -> Self {
        let next_inode = contents
            .images
            .keys()
            .next_back()
            .map_or(1, |inode| inode + 1);
        Self {
            visible: contents.clone(),
            durable: contents,
            unflushed: Vec::new(),
            pending: BTreeMap::new(),
            processes: Vec::new(),
            injector: Box::new(Faultless),
            now: 0,
            operations: 0,
            capacity: u64::MAX,
            powered: true,
            supports_direct: true,
            supports_fallocate: true,
            overwrites: true,
            mappings: Vec::new(),
            next_inode,
        }
    }

    pub(super) fn attach(&mut self) -> usize {
        self.processes.push(Process {
            alive: true,
            ..Process::default()
        });
        self.processes.len() - 1
    }

    pub(super) fn new_inode(&mut self) -> u64 {
        self.next_inode += 1;
        self.next_inode - 1
    }

    /// Accepts an operation: asks the [`FaultInjector`] for its delay and fault, and records its change as unsynced.
    pub(super) fn submit(&mut self, process: usize, token: u64, operation: Operation) {
        self.processes[process].outstanding += 1;
        if !self.powered {
            let (action, path) = describe(&operation);
            let error = DiskError::from_errno(action, path, libc::EIO);
            return self.finish(process, token, Err(error), buffer_of(operation));
        }
        let target = match self.target(process, &operation) {
            Ok(target) => target,
            Err(error) => return self.finish(process, token, Err(error), buffer_of(operation)),
        };
        let number = self.operations;
        self.operations += 1;
        let decision = self.decide(process, number, &operation, target.as_ref());
        let due = match decision.delay {
            Delay::Nanoseconds(delay) => self.now.saturating_add(delay).min(NEVER_DUE - 1),
            Delay::Held => NEVER_DUE,
        };
        if let Some(change) = self.change_of(&operation, target.as_ref(), decision.fault) {
            let orphaned = false;
            self.unflushed.push(Unflushed {
                number,
                change,
                completed: None,
                orphaned,
            });
        }
        let fault = decision.fault;
        self.pending.insert(
            (due, number),
            PendingOperation {
                process,
                token,
                operation,
                target,
                fault,
            },
        );
        if fault == Some(Fault::PowerLoss) {
            self.lose_power();
        }
    }

    fn target(&self, process: usize, operation: &Operation) -> Result<Option<OpenFile>, DiskError> {
        let (action, handle) = match operation {
            Operation::Read { file, .. } => (Action::Read, file),
            Operation::Write { file, .. } | Operation::WriteDurable { file, .. } => {
                (Action::Write, file)
            }
            Operation::Sync { file } => (Action::Sync, file),
            Operation::Allocate { file, .. } => (Action::Allocate, file),
            Operation::Truncate { file, .. } => (Action::Truncate, file),
            Operation::Close { file } => (Action::Close, file),
            _ => return Ok(None),
        };
        let open = self.processes[process].files.get(&handle.0).cloned();
        let open = open.ok_or(DiskError::NotOpen {
            action,
            handle: handle.0,
        })?;
        let refuse = |errno| Err(DiskError::from_errno(action, &open.path, errno));
        let writes = matches!(action, Action::Write | Action::Allocate | Action::Truncate);
        if writes && !open.write {
            return refuse(libc::EBADF);
        }
        let (offset, length) = extent(operation);
        let block = BLOCK_BYTES as u64;
        let transfers_data = matches!(action, Action::Read | Action::Write);
        if transfers_data
            && open.direct
            && !(offset.is_multiple_of(block) && length.is_multiple_of(block))
        {
            return refuse(libc::EINVAL);
        }
        Ok(Some(open))
    }

    fn decide(
        &mut self,
        process: usize,
        number: u64,
        operation: &Operation,
        target: Option<&OpenFile>,
    ) -> IoOutcome {
        let (action, path) = describe(operation);
        let path = target.map_or(path, |open| open.path.as_path());
        let (offset, length) = extent(operation);
        let durable = matches!(operation, Operation::WriteDurable { .. });
        let process = process as u32;
        let request = Request {
            number,
            process,
            action,
            path,
            offset,
            length,
            durable,
        };
        let mut injector = mem::replace(&mut self.injector, Box::new(Faultless));
        let decision = injector.decide(&request);
        self.injector = injector;
        decision
    }

    /// The operation's effect on the device, including faults.
    fn change_of(
        &mut self,
        operation: &Operation,
        target: Option<&OpenFile>,
        fault: Option<Fault>,
    ) -> Option<Change> {
        if matches!(fault, Some(Fault::NoSpace | Fault::LostWrite)) {
            return None;
        }
        let inode = target.map_or(0, |open| open.inode);
        Some(match operation {
            Operation::Write { offset, buffer, .. }
            | Operation::WriteDurable { offset, buffer, .. } => {
                let mut bytes: Rc<[u8]> = Rc::from(&buffer[..]);
                let mut offset = *offset;
                match fault {
                    Some(Fault::Misdirected { offset: other }) => offset = other,
                    Some(Fault::FlippedBit { bit }) => {
                        Rc::get_mut(&mut bytes)
                            .into_iter()
                            .for_each(|bytes| flip(bytes, bit));
                    }
                    _ => {}
                }
                Change::Write {
                    inode,
                    offset,
                    bytes,
                }
            }
            Operation::Allocate { offset, length, .. } if self.supports_fallocate => Change::Grow {
                inode,
                offset: *offset,
                end: offset + length,
            },
            Operation::Allocate { offset, length, .. } => {
                let present = self.visible.images.get(&inode).map_or(0, Image::length);
                let missing = (offset + length).saturating_sub(present.max(*offset));
                Change::Write {
                    inode,
                    offset: present.max(*offset),
                    bytes: vec![0; missing as usize].into(),
                }
            }
            Operation::Truncate { length, .. } => Change::Length {
                inode,
                length: *length,
            },
            Operation::Open { path, options } => {
                let creates = options.create || options.create_new;
                if !creates || self.visible.names.contains_key(path) {
                    return None;
                }
                let inode = self.new_inode();
                Change::Name(NameChange::Create {
                    path: path.clone(),
                    inode,
                })
            }
            Operation::Rename { from, to } => Change::Name(NameChange::Rename {
                from: from.clone(),
                to: to.clone(),
            }),
            Operation::Remove { path } => Change::Name(NameChange::Remove { path: path.clone() }),
            Operation::CreateDirectory { path } => {
                Change::Name(NameChange::CreateDirectory { path: path.clone() })
            }
            _ => return None,
        })
    }

    /// When the next operation is due, ignoring held ones.
    pub(super) fn next_due(&self) -> Option<u64> {
        self.pending
            .keys()
            .map(|(due, _)| *due)
            .find(|due| *due != NEVER_DUE)
    }

    /// Performs all operations that are due.
    pub(super) fn run_due(&mut self) {
        while let Some((&(due, number), _)) = self.pending.first_key_value() {
            if due > self.now || due == NEVER_DUE {
                return;
            }
            if let Some(pending) = self.pending.remove(&(due, number)) {
                self.perform(number, pending);
            }
        }
    }

    /// Makes held operations due now, in the order of their submission.
    pub(super) fn release(&mut self) {
        let held = self.pending.split_off(&(NEVER_DUE, 0));
        self.pending.extend(
            held.into_iter()
                .map(|((_, number), op)| ((self.now, number), op)),
        );
    }

    fn perform(&mut self, number: u64, pending: PendingOperation) {
        let PendingOperation {
            process,
            token,
            mut operation,
            target,
            fault,
        } = pending;
        let result = match fault {
            Some(Fault::Error(errno)) => Err(self.fail(number, &operation, target.as_ref(), errno)),
            Some(Fault::NoSpace) => {
                let (action, path) = describe(&operation);
                let path = target
                    .as_ref()
                    .map_or(path, |open| &open.path)
                    .to_path_buf();
                Err(DiskError::NoSpace { action, path })
            }
            Some(Fault::Killed) => self
                .complete_change(number, &operation, target.as_ref())
                .and_then(|()| {
                    let (action, path) = describe(&operation);
                    Err(DiskError::from_errno(action, path, libc::EIO))
                }),
            Some(Fault::LostWrite) if !matches!(operation, Operation::Read { .. }) => {
                Ok(match operation {
                    Operation::WriteDurable { .. } => Outcome::Durable,
                    _ => Outcome::Done,
                })
            }
            _ => self.succeed(process, number, &mut operation, target.as_ref(), fault),
        };
        self.finish(process, token, result, buffer_of(operation));
    }

    /// Performs an operation for which no error is injected.
    fn succeed(
        &mut self,
        process: usize,
        number: u64,
        operation: &mut Operation,
        target: Option<&OpenFile>,
        fault: Option<Fault>,
    ) -> Result<Outcome, DiskError> {
        let inode = target.map_or(0, |open| open.inode);
        match operation {
            Operation::Open { .. } => return self.open(process, number, operation),
            Operation::Close { file } => {
                self.processes[process].files.remove(&file.0);
                self.forget_unreachable();
            }
            Operation::Read { offset, buffer, .. } => {
                let length = match self.visible.images.get(&inode) {
                    Some(image) if image.is_unreadable(*offset, buffer.len()) => {
                        let path = target.map_or(Path::new(""), |open| &open.path);
                        return Err(DiskError::from_errno(Action::Read, path, libc::EIO));
                    }
                    Some(image) => image.read(*offset, buffer),
                    None => 0,
                };
                if let Some(Fault::FlippedBit { bit }) = fault {
                    flip(&mut buffer[..length], bit);
                }
                return Ok(Outcome::Read { length });
            }
            Operation::Sync { .. } => self.flush(inode, number),
            Operation::SyncDirectory { path } => {
                if self.visible.names.get(path) != Some(&Node::Directory) {
                    let action = Action::SyncDirectory;
                    return Err(DiskError::NotFound {
                        action,
                        path: path.clone(),
                    });
                }
                self.sync_directory_entries(path, number);
                self.forget_unreachable();
            }
            Operation::List { path } => return self.visible.list(path).map(Outcome::Listed),
            _ => {
                self.complete_change(number, operation, target)?;
                match operation {
                    Operation::WriteDurable { .. } => {
                        self.flush(inode, number);
                        return Ok(Outcome::Durable);
                    }
                    Operation::Allocate { .. } if !self.supports_fallocate => {
                        return Ok(Outcome::Zeroed);
                    }
                    _ => {}
                }
            }
        }
        Ok(Outcome::Done)
    }

    fn open(
        &mut self,
        process: usize,
        number: u64,
        operation: &Operation,
    ) -> Result<Outcome, DiskError> {
        let Operation::Open { path, options } = operation else {
            unreachable!("expected an Open operation")
        };
        let refuse = |errno| Err(DiskError::from_errno(Action::Open, path, errno));
        if self.visible.names.contains_key(path) {
            self.drop_change(number);
            if options.create_new {
                return refuse(libc::EEXIST);
            }
        } else if options.create || options.create_new {
            self.complete_change(number, operation, None)?;
        }
        let inode = match self.visible.names.get(path) {
            Some(Node::File(inode)) => *inode,
            Some(Node::Directory) => return refuse(libc::EISDIR),
            None => return refuse(libc::ENOENT),
        };
        let direct = options.direct && self.supports_direct;
        let length = self.visible.images.entry(inode).or_default().length();
        let open = OpenFile {
            inode,
            path: path.clone(),
            write: options.write,
            direct,
        };
        let process = &mut self.processes[process];
        let file = FileHandle(process.next_file);
        process.next_file += 1;
        process.files.insert(file.0, open);
        Ok(Outcome::Opened {
            file,
            length,
            direct,
        })
    }

    /// Makes the change recorded at submission visible, if its preconditions hold.
    fn complete_change(
        &mut self,
        number: u64,
        operation: &Operation,
        target: Option<&OpenFile>,
    ) -> Result<(), DiskError> {
        let Some(at) = self.unflushed.iter().position(|unit| unit.number == number) else {
            return Ok(());
        };
        let precondition = match &self.unflushed[at].change {
            Change::Name(change) => self.visible.check(change),
            change => self.check_space(change, operation, target),
        };
        if let Err(error) = precondition {
            self.unflushed.remove(at);
            return Err(error);
        }
        let unit = &mut self.unflushed[at];
        unit.completed = Some(self.operations);
        self.visible.apply(&unit.change);
        if let Change::Name(NameChange::Rename { from, to }) = &unit.change {
            let open = self
                .processes
                .iter_mut()
                .flat_map(|process| process.files.values_mut());
            open.filter(|file| file.path == *from)
                .for_each(|file| file.path.clone_from(to));
        }
        if matches!(unit.change, Change::Name(_)) {
            self.forget_unreachable();
        }
        Ok(())
    }

    fn check_space(
        &self,
        change: &Change,
        operation: &Operation,
        target: Option<&OpenFile>,
    ) -> Result<(), DiskError> {
        let (inode, offset, end) = match change {
            Change::Write {
                inode,
                offset,
                bytes,
            } => (inode, *offset, offset + bytes.len() as u64),
            Change::Grow { inode, offset, end } => (inode, *offset, *end),
            Change::Length { .. } | Change::Name(_) => return Ok(()),
        };
        let growth = match self.visible.images.get(inode) {
            Some(_) if !self.overwrites && matches!(change, Change::Write { .. }) => {
                extent(operation).1
            }
            Some(image) => image.growth(offset, end),
            None => Image::default().growth(offset, end),
        };
        if self.visible.allocated().saturating_add(growth) <= self.capacity {
            return Ok(());
        }
        let path = target.map(|open| open.path.clone()).unwrap_or_default();
        Err(DiskError::NoSpace {
            action: describe(operation).0,
            path,
        })
    }

    fn drop_change(&mut self, number: u64) {
        self.unflushed.retain(|unit| unit.number != number);
    }

    /// Fails all pending operations. Their changes stay unsynced, so the power loss may keep or lose them.
    fn lose_power(&mut self) {
        self.powered = false;
        for (_, pending) in mem::take(&mut self.pending) {
            let (action, path) = describe(&pending.operation);
            let error = DiskError::from_errno(action, path, libc::EIO);
            self.finish(
                pending.process,
                pending.token,
                Err(error),
                buffer_of(pending.operation),
            );
        }
    }

    fn finish(
        &mut self,
        process: usize,
        token: u64,
        result: Result<Outcome, DiskError>,
        buffer: Option<AlignedBuffer>,
    ) {
        let process = &mut self.processes[process];
        if process.alive {
            process.finished.push(Completion {
                token,
                result,
                buffer,
            });
        }
    }

    /// Detaches a process. Its submitted operations still finish, but their completions are discarded.
    pub(super) fn detach(&mut self, process: usize) {
        let process = &mut self.processes[process];
        process.alive = false;
        process.files.clear();
        process.finished.clear();
        self.forget_unreachable();
    }

    /// Restarts the machine with `contents` and no live processes.
    pub(super) fn restart(&mut self, contents: Contents) {
        self.visible = contents.clone();
        self.durable = contents;
        self.unflushed.clear();
        self.pending.clear();
        for process in &mut self.processes {
            process.alive = false;
            process.files.clear();
            process.finished.clear();
        }
        self.powered = true;
        self.forget_unreachable();
    }
}

fn buffer_of(operation: Operation) -> Option<AlignedBuffer> {
    match operation {
        Operation::Read { buffer, .. }
        | Operation::Write { buffer, .. }
        | Operation::WriteDurable { buffer, .. } => Some(buffer),
        _ => None,
    }
}

fn extent(operation: &Operation) -> (u64, u64) {
    match operation {
        Operation::Read { offset, buffer, .. }
        | Operation::Write { offset, buffer, .. }
        | Operation::WriteDurable { offset, buffer, .. } => (*offset, buffer.len() as u64),
        Operation::Allocate { offset, length, .. } => (*offset, *length),
        Operation::Truncate { length, .. } => (0, *length),
        _ => (0, 0),
    }
}

/// An operation's action, and its path if it has one.
fn describe(operation: &Operation) -> (Action, &Path) {
    let no_path = Path::new("");
    match operation {
        Operation::Open { path, .. } => (Action::Open, path),
        Operation::Close { .. } => (Action::Close, no_path),
        Operation::Read { .. } => (Action::Read, no_path),
        Operation::Write { .. } | Operation::WriteDurable { .. } => (Action::Write, no_path),
        Operation::Sync { .. } => (Action::Sync, no_path),
        Operation::Allocate { .. } => (Action::Allocate, no_path),
        Operation::Truncate { .. } => (Action::Truncate, no_path),
        Operation::Rename { from, .. } => (Action::Rename, from),
        Operation::Remove { path } => (Action::Remove, path),
        Operation::SyncDirectory { path } => (Action::SyncDirectory, path),
        Operation::CreateDirectory { path } => (Action::CreateDirectory, path),
        Operation::List { path } => (Action::List, path),
    }
}

/// Inverts one bit.
pub(super) fn flip(bytes: &mut [u8], bit: u64) {
    if bytes.is_empty() {
        return;
    }
    let bit = bit % (bytes.len() as u64 * 8);
    bytes[(bit / 8) as usize] ^= 1 << (bit % 8);
}
