//! Tests of both I/O backends (io_uring and the thread pool) against real files.
#![allow(unsafe_code)]

use std::fs;
use std::os::fd::{AsFd, AsRawFd};
use std::path::{Path, PathBuf};

use super::*;

/// Runs each listed test once per backend.
macro_rules! for_each_backend {
    ($($test:ident,)*) => {
        mod ring {
            $(#[test] fn $test() { super::$test(super::Access::Ring); })*
        }
        mod threads {
            $(#[test] fn $test() { super::$test(super::Access::Threads); })*
        }
    };
}

for_each_backend! {
    durable_direct_writes_are_read_back,
    durable_and_plain_writes_can_be_mixed,
    buffered_io_allows_any_length_and_reports_short_reads,
    files_are_created_renamed_listed_and_removed,
    errors_name_the_file_and_the_cause,
    a_full_device_is_reported_as_such,
    open_falls_back_to_buffered_io,
    far_more_operations_than_the_ring_holds_all_complete,
    the_descriptor_becomes_readable_with_a_completion,
    a_disk_dropped_with_operations_in_flight_waits_for_them,
    closing_a_file_in_use_lets_the_operation_finish,
    allocate_writes_zeros_without_fallocate,
    held_files_stay_open_until_the_disk_is_dropped,
}

/// Runs one operation to completion.
fn run(disk: &mut FileDisk, operation: Operation) -> Completion {
    disk.submit(7, operation);
    let mut completions = Vec::new();
    disk.wait(&mut completions);
    assert_eq!(completions.len(), 1);
    let completion = completions.pop().unwrap();
    assert_eq!(completion.token, 7);
    completion
}

fn succeed(disk: &mut FileDisk, operation: Operation) -> Outcome {
    run(disk, operation).result.unwrap()
}

fn open(disk: &mut FileDisk, path: &Path, options: OpenOptions) -> (FileHandle, u64, bool) {
    match succeed(
        disk,
        Operation::Open {
            path: path.into(),
            options,
        },
    ) {
        Outcome::Opened {
            file,
            length,
            direct,
        } => (file, length, direct),
        other => panic!("{other:?}"),
    }
}

fn setup(access: Access) -> (FileDisk, tempfile::TempDir, PathBuf) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("file");
    (FileDisk::new(access).unwrap(), directory, path)
}

fn pattern(length: usize, seed: u8) -> AlignedBuffer {
    let mut buffer = AlignedBuffer::zeroed(length);
    buffer
        .iter_mut()
        .enumerate()
        .for_each(|(i, byte)| *byte = (i as u8).wrapping_mul(seed));
    buffer
}

fn durable_direct_writes_are_read_back(access: Access) {
    let (mut disk, _directory, path) = setup(access);
    let options = OpenOptions::read_write().create_new().direct();
    let (file, length, _) = open(&mut disk, &path, options);
    assert_eq!(length, 0);
    succeed(
        &mut disk,
        Operation::Allocate {
            file,
            offset: 0,
            length: 65536,
        },
    );
    let buffer = pattern(3 * BLOCK_BYTES, 31);
    let completion = run(
        &mut disk,
        Operation::WriteDurable {
            file,
            offset: 4096,
            buffer,
        },
    );
    assert_eq!(completion.result, Ok(Outcome::Durable));
    let written = completion.buffer.unwrap();
    let buffer = AlignedBuffer::zeroed(65536);
    let completion = run(
        &mut disk,
        Operation::Read {
            file,
            offset: 0,
            buffer,
        },
    );
    assert_eq!(completion.result, Ok(Outcome::Read { length: 65536 }));
    let read = completion.buffer.unwrap();
    assert_eq!(&read[4096..4096 + written.len()], &written[..]);
    assert!(read[..4096].iter().all(|byte| *byte == 0));
    succeed(&mut disk, Operation::Close { file });
    assert_eq!(open(&mut disk, &path, OpenOptions::default()).1, 65536);
}

/// Whether a durable write needs a separate fsync depends on the writes before it. The write must be durable in both cases, even if
/// it extends the file.
fn durable_and_plain_writes_can_be_mixed(access: Access) {
    let (mut disk, _directory, path) = setup(access);
    let options = OpenOptions::read_write().create_new().direct();
    let (file, ..) = open(&mut disk, &path, options);
    let mut expected = vec![0; 12 * BLOCK_BYTES];
    // The first 12 writes extend the file, and the next 12 overwrite it.
    for number in 0..24_u8 {
        let start = usize::from(number % 12) * BLOCK_BYTES;
        let (offset, buffer) = (start as u64, pattern(BLOCK_BYTES, number * 2 + 1));
        expected[start..start + BLOCK_BYTES].copy_from_slice(&buffer);
        let outcome = match number % 4 {
            3 => succeed(
                &mut disk,
                Operation::Write {
                    file,
                    offset,
                    buffer,
                },
            ),
            _ => succeed(
                &mut disk,
                Operation::WriteDurable {
                    file,
                    offset,
                    buffer,
                },
            ),
        };
        assert_eq!(outcome == Outcome::Durable, number % 4 != 3);
    }
    assert_eq!(fs::read(&path).unwrap(), expected);
}

fn buffered_io_allows_any_length_and_reports_short_reads(access: Access) {
    let (mut disk, _directory, path) = setup(access);
    let (file, ..) = open(&mut disk, &path, OpenOptions::read_write().create());
    succeed(
        &mut disk,
        Operation::Write {
            file,
            offset: 3,
            buffer: pattern(1000, 7),
        },
    );
    succeed(&mut disk, Operation::Sync { file });
    let read = Operation::Read {
        file,
        offset: 0,
        buffer: AlignedBuffer::zeroed(8192),
    };
    assert_eq!(succeed(&mut disk, read), Outcome::Read { length: 1003 });
    let read = Operation::Read {
        file,
        offset: 5000,
        buffer: AlignedBuffer::zeroed(10),
    };
    assert_eq!(succeed(&mut disk, read), Outcome::Read { length: 0 });
    succeed(&mut disk, Operation::Truncate { file, length: 10 });
    let read = Operation::Read {
        file,
        offset: 0,
        buffer: AlignedBuffer::zeroed(8192),
    };
    assert_eq!(succeed(&mut disk, read), Outcome::Read { length: 10 });
    let empty = Operation::Write {
        file,
        offset: 0,
        buffer: AlignedBuffer::zeroed(0),
    };
    assert_eq!(succeed(&mut disk, empty), Outcome::Done);
    let empty = Operation::WriteDurable {
        file,
        offset: 0,
        buffer: AlignedBuffer::zeroed(0),
    };
    assert_eq!(succeed(&mut disk, empty), Outcome::Durable);
}

fn files_are_created_renamed_listed_and_removed(access: Access) {
    let (mut disk, directory, path) = setup(access);
    let sub = directory.path().join("sub");
    succeed(&mut disk, Operation::CreateDirectory { path: sub.clone() });
    let (file, ..) = open(&mut disk, &path, OpenOptions::read_write().create_new());
    succeed(&mut disk, Operation::Close { file });
    let moved = sub.join("moved");
    succeed(
        &mut disk,
        Operation::Rename {
            from: path.clone(),
            to: moved.clone(),
        },
    );
    succeed(&mut disk, Operation::SyncDirectory { path: sub.clone() });
    let listed = |names: &[(&str, bool)]| {
        let entry = |(name, is_directory): &(&str, bool)| DirectoryEntry {
            name: (*name).into(),
            is_directory: *is_directory,
        };
        Outcome::Listed(names.iter().map(entry).collect())
    };
    let list = Operation::List {
        path: directory.path().into(),
    };
    assert_eq!(succeed(&mut disk, list), listed(&[("sub", true)]));
    let list = || Operation::List { path: sub.clone() };
    assert_eq!(succeed(&mut disk, list()), listed(&[("moved", false)]));
    succeed(&mut disk, Operation::Remove { path: moved });
    assert_eq!(succeed(&mut disk, list()), listed(&[]));
}

fn errors_name_the_file_and_the_cause(access: Access) {
    let (mut disk, directory, path) = setup(access);
    let missing = Operation::Open {
        path: path.clone(),
        options: OpenOptions::default(),
    };
    let error = run(&mut disk, missing).result.unwrap_err();
    assert_eq!(
        error,
        DiskError::NotFound {
            action: Action::Open,
            path: path.clone()
        }
    );
    std::fs::write(&path, b"x").unwrap();
    let options = OpenOptions::read_write().create_new().direct();
    let error = run(
        &mut disk,
        Operation::Open {
            path: path.clone(),
            options,
        },
    )
    .result
    .unwrap_err();
    assert_eq!(
        error,
        DiskError::AlreadyExists {
            action: Action::Open,
            path: path.clone()
        }
    );
    let mut zero = directory.path().as_os_str().to_owned();
    zero.push("/a\0b");
    let remove = Operation::Remove { path: zero.into() };
    assert!(matches!(
        run(&mut disk, remove).result,
        Err(DiskError::BadPath { .. })
    ));
    let closed = FileHandle(99);
    let write = Operation::Write {
        file: closed,
        offset: 0,
        buffer: AlignedBuffer::zeroed(1),
    };
    let completion = run(&mut disk, write);
    assert!(matches!(
        completion.result,
        Err(DiskError::NotOpen { handle: 99, .. })
    ));
    assert!(completion.buffer.is_some(), "the buffer must be returned");
}

fn a_full_device_is_reported_as_such(access: Access) {
    let mut disk = FileDisk::new(access).unwrap();
    let (file, ..) = open(&mut disk, Path::new("/dev/full"), OpenOptions::read_write());
    let write = Operation::Write {
        file,
        offset: 0,
        buffer: AlignedBuffer::zeroed(10),
    };
    assert!(run(&mut disk, write).result.unwrap_err().is_no_space());
}

fn open_falls_back_to_buffered_io(access: Access) {
    let mut disk = FileDisk::new(access).unwrap();
    let options = OpenOptions::default().direct();
    let (file, _, direct) = open(&mut disk, Path::new("/proc/version"), options);
    assert!(!direct, "procfs should refuse O_DIRECT");
    let read = Operation::Read {
        file,
        offset: 0,
        buffer: AlignedBuffer::zeroed(100),
    };
    assert!(matches!(
        succeed(&mut disk, read),
        Outcome::Read { length: 1.. }
    ));
}

fn far_more_operations_than_the_ring_holds_all_complete(access: Access) {
    let directory = tempfile::tempdir().unwrap();
    let mut disk = match access {
        Access::Ring => FileDisk::Ring(UringDisk::with_entries(2).unwrap()),
        Access::Threads => FileDisk::new(access).unwrap(),
    };
    let path = directory.path().join("file");
    let (file, ..) = open(
        &mut disk,
        &path,
        OpenOptions::read_write().create_new().direct(),
    );
    const COUNT: u64 = 300;
    for token in 0..COUNT {
        let buffer = pattern(BLOCK_BYTES, token as u8);
        let offset = token * BLOCK_BYTES as u64;
        let operation = match token % 10 {
            0 => Operation::WriteDurable {
                file,
                offset,
                buffer,
            },
            _ => Operation::Write {
                file,
                offset,
                buffer,
            },
        };
        disk.submit(token, operation);
    }
    let mut completions = Vec::new();
    while disk.outstanding() > 0 {
        disk.wait(&mut completions);
    }
    let mut tokens: Vec<u64> = completions
        .iter()
        .map(|completion| completion.token)
        .collect();
    tokens.sort_unstable();
    assert_eq!(tokens, (0..COUNT).collect::<Vec<_>>());
    assert!(
        completions
            .iter()
            .all(|completion| completion.result.is_ok())
    );
    let bytes = std::fs::read(&path).unwrap();
    for token in 0..COUNT as usize {
        let at = token * BLOCK_BYTES;
        assert_eq!(
            bytes[at..at + BLOCK_BYTES],
            pattern(BLOCK_BYTES, token as u8)[..],
            "{token}"
        );
    }
}

fn the_descriptor_becomes_readable_with_a_completion(access: Access) {
    let (mut disk, _directory, path) = setup(access);
    let (file, ..) = open(&mut disk, &path, OpenOptions::read_write().create_new());
    let readable = |disk: &FileDisk, timeout| {
        let mut poll = libc::pollfd {
            fd: disk.as_fd().as_raw_fd(),
            events: libc::POLLIN,
            revents: 0,
        };
        // SAFETY: one valid pollfd, and a count of one.
        unsafe { libc::poll(&mut poll, 1, timeout) == 1 }
    };
    assert!(!readable(&disk, 0));
    let buffer = pattern(BLOCK_BYTES, 3);
    disk.submit(
        1,
        Operation::WriteDurable {
            file,
            offset: 0,
            buffer,
        },
    );
    let mut completions = Vec::new();
    while completions.is_empty() {
        assert!(readable(&disk, 10_000), "no completion within ten seconds");
        disk.reap(&mut completions);
    }
    assert_eq!(completions[0].result, Ok(Outcome::Durable));
}

fn a_disk_dropped_with_operations_in_flight_waits_for_them(access: Access) {
    let (mut disk, _directory, path) = setup(access);
    let (file, ..) = open(&mut disk, &path, OpenOptions::read_write().create_new());
    for token in 0..50 {
        let buffer = pattern(16 * BLOCK_BYTES, 5);
        disk.submit(
            token,
            Operation::Write {
                file,
                offset: token << 16,
                buffer,
            },
        );
    }
    drop(disk);
    assert_eq!(std::fs::metadata(&path).unwrap().len(), 50 << 16);
}

fn closing_a_file_in_use_lets_the_operation_finish(access: Access) {
    let (mut disk, _directory, path) = setup(access);
    let (file, ..) = open(&mut disk, &path, OpenOptions::read_write().create_new());
    disk.submit(
        1,
        Operation::WriteDurable {
            file,
            offset: 0,
            buffer: pattern(1 << 20, 9),
        },
    );
    disk.submit(2, Operation::Close { file });
    let mut completions = Vec::new();
    while disk.outstanding() > 0 {
        disk.wait(&mut completions);
    }
    assert!(
        completions
            .iter()
            .all(|completion| completion.result.is_ok()),
        "{completions:?}"
    );
    let sync = run(&mut disk, Operation::Sync { file });
    assert!(matches!(sync.result, Err(DiskError::NotOpen { .. })));
}

/// Installs a seccomp filter on the calling thread that makes `io_uring_setup` fail with `errno`, like a container's profile.
fn forbid_io_uring(errno: i32) {
    let refuse = libc::SECCOMP_RET_ERRNO | errno as u32;
    let code = |code: u32| code as u16;
    let filter = [
        libc::sock_filter {
            code: code(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS),
            jt: 0,
            jf: 0,
            k: 0,
        },
        libc::sock_filter {
            code: code(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K),
            jt: 0,
            jf: 1,
            k: libc::SYS_io_uring_setup as u32,
        },
        libc::sock_filter {
            code: code(libc::BPF_RET | libc::BPF_K),
            jt: 0,
            jf: 0,
            k: refuse,
        },
        libc::sock_filter {
            code: code(libc::BPF_RET | libc::BPF_K),
            jt: 0,
            jf: 0,
            k: libc::SECCOMP_RET_ALLOW,
        },
    ];
    let program = libc::sock_fprog {
        len: filter.len() as u16,
        filter: filter.as_ptr().cast_mut(),
    };
    // SAFETY: the first call takes only integers, and the second a filter program that outlives the call.
    unsafe {
        assert_eq!(libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0), 0);
        let mode = libc::SECCOMP_MODE_FILTER;
        assert_eq!(
            libc::prctl(libc::PR_SET_SECCOMP, mode, &raw const program),
            0
        );
    }
}

#[test]
fn a_container_without_io_uring_gets_a_message_with_the_remedy() {
    for (errno, text) in [(libc::EPERM, "forbidden"), (libc::ENOSYS, "not available")] {
        let refused = std::thread::spawn(move || {
            forbid_io_uring(errno);
            // Automatic selection falls back to the thread pool.
            let mut disk = FileDisk::for_this_host().unwrap();
            assert!(matches!(disk, FileDisk::Threads(_)));
            let options = OpenOptions::default();
            open(&mut disk, Path::new("/proc/version"), options);
            UringDisk::new().unwrap_err().to_string()
        });
        let message = refused.join().unwrap();
        assert!(
            message.contains(text) && message.contains("seccomp"),
            "{message}"
        );
    }
}

fn allocate_writes_zeros_without_fallocate(access: Access) {
    let directory = tempfile::tempdir().unwrap();
    let mount = |program: &str, arguments: &[&str]| {
        let run = std::process::Command::new(program)
            .args(arguments)
            .arg(directory.path())
            .output();
        run.is_ok_and(|output| output.status.success())
    };
    if !mount("mount", &["-t", "ramfs", "ramfs"]) {
        return reeve_tier::skip("the ramfs test: mounting is not permitted");
    }
    let mut disk = FileDisk::new(access).unwrap();
    let path = directory.path().join("file");
    let (file, _, _) = open(&mut disk, &path, OpenOptions::read_write().create_new());
    let buffer = pattern(BLOCK_BYTES, 3);
    let offset = 0;
    let write = Operation::Write {
        file,
        offset,
        buffer,
    };
    succeed(&mut disk, write);
    let length = (2 << 20) + 5 * BLOCK_BYTES as u64;
    let allocate = Operation::Allocate {
        file,
        offset,
        length,
    };
    let outcome = run(&mut disk, allocate).result;
    let bytes = fs::read(&path).unwrap();
    drop(disk);
    assert!(mount("umount", &[]));
    assert_eq!(outcome, Ok(Outcome::Zeroed));
    assert_eq!(bytes.len() as u64, length);
    let (kept, zeros) = bytes.split_at(BLOCK_BYTES);
    assert_eq!(kept, &pattern(BLOCK_BYTES, 3)[..]);
    assert!(zeros.iter().all(|byte| *byte == 0));
}

fn held_files_stay_open_until_the_disk_is_dropped(access: Access) {
    let (mut disk, _directory, path) = setup(access);
    let lock = fs::File::create(&path).unwrap();
    lock.lock().unwrap();
    disk.hold(&[lock.as_fd()]).unwrap();
    drop(lock);
    let other = fs::File::open(&path).unwrap();
    assert!(other.try_lock().is_err());
    drop(disk);
    // Another test's child holds a copy of the descriptor until it executes its program.
    let is_released = (0..6000).any(|_| {
        std::thread::sleep(std::time::Duration::from_millis(10));
        other.try_lock().is_ok()
    });
    assert!(is_released);
}
