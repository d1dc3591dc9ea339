//! Tests that the simulated disk follows its fault model.
#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use reeve_engine::disk::{
    AlignedBuffer, BLOCK_BYTES, Disk, DiskError, FileHandle, OpenOptions, Operation, Outcome,
};
use reeve_engine::pages::{PAGE_BYTES, PageNumber, PageSource, blocking::perform};
use reeve_simulated_disk::*;

const A: &str = "/a";
const B: &str = "/b";

fn run(disk: &mut SimulatedDisk, operation: Operation) -> Result<Outcome, DiskError> {
    disk.submit(1, operation);
    let mut completions = Vec::new();
    disk.wait(&mut completions);
    assert_eq!(completions.len(), 1);
    completions.pop().unwrap().result
}

fn open(disk: &mut SimulatedDisk, path: &str) -> FileHandle {
    let options = OpenOptions::read_write().create();
    match run(
        disk,
        Operation::Open {
            path: path.into(),
            options,
        },
    )
    .unwrap()
    {
        Outcome::Opened { file, .. } => file,
        other => panic!("{other:?}"),
    }
}

fn block(fill: u8) -> AlignedBuffer {
    AlignedBuffer::copy_of(&[fill; BLOCK_BYTES])
}

fn write(
    disk: &mut SimulatedDisk,
    file: FileHandle,
    at: u64,
    fill: u8,
) -> Result<Outcome, DiskError> {
    let offset = at * BLOCK_BYTES as u64;
    run(
        disk,
        Operation::Write {
            file,
            offset,
            buffer: block(fill),
        },
    )
}

fn sync_root(disk: &mut SimulatedDisk) {
    run(disk, Operation::SyncDirectory { path: "/".into() }).unwrap();
}

/// The first byte of each block of a file.
fn first_bytes(device: &SimulatedDevice, path: &str) -> Option<Vec<u8>> {
    let bytes = device.read_file(Path::new(path))?;
    Some(bytes.chunks(BLOCK_BYTES).map(|block| block[0]).collect())
}

#[test]
fn only_unsynced_writes_can_be_lost() {
    let device = SimulatedDevice::new();
    let mut disk = device.attach();
    let file = open(&mut disk, A);
    sync_root(&mut disk);
    write(&mut disk, file, 0, 1).unwrap();
    run(&mut disk, Operation::Sync { file }).unwrap();
    write(&mut disk, file, 1, 2).unwrap();
    assert_eq!(device.at_risk(), 1);
    let images = device.crash_images(1000);
    let outcomes: BTreeSet<_> = images
        .iter()
        .map(|image| first_bytes(image, A).unwrap())
        .collect();
    assert!(outcomes.contains(&vec![1]), "no image loses the write");
    assert!(outcomes.contains(&vec![1, 2]), "no image keeps the write");
    assert!(
        outcomes.contains(&vec![1, 0]),
        "no image has a torn write without its first sector"
    );
    assert!(
        outcomes.iter().all(|blocks| blocks[0] == 1),
        "the fsynced block must be in every image"
    );
}

#[test]
fn a_write_is_at_risk_while_it_is_in_flight() {
    let device = SimulatedDevice::new();
    let mut disk = device.attach();
    let file = open(&mut disk, A);
    sync_root(&mut disk);
    device.set_fault_injector(|_: &Request<'_>| IoOutcome {
        delay: Delay::Held,
        fault: None,
    });
    disk.submit(
        9,
        Operation::WriteDurable {
            file,
            offset: 0,
            buffer: block(7),
        },
    );
    let mut completions = Vec::new();
    disk.reap(&mut completions);
    assert!(completions.is_empty() && first_bytes(&device, A) == Some(vec![]));
    let outcomes: BTreeSet<_> = device
        .crash_images(1000)
        .iter()
        .map(|image| first_bytes(image, A).unwrap())
        .collect();
    assert!(outcomes.contains(&vec![]) && outcomes.contains(&vec![7]));
    device.release();
    disk.reap(&mut completions);
    assert_eq!(
        (completions[0].token, completions[0].result.clone()),
        (9, Ok(Outcome::Durable))
    );
    assert_eq!(device.at_risk(), 0);
}

#[test]
fn an_fsync_covers_only_writes_that_completed_before_it() {
    let device = SimulatedDevice::new();
    let mut disk = device.attach();
    let file = open(&mut disk, A);
    sync_root(&mut disk);
    disk.submit(
        1,
        Operation::Write {
            file,
            offset: 0,
            buffer: block(1),
        },
    );
    disk.submit(2, Operation::Sync { file });
    let mut completions = Vec::new();
    while disk.outstanding() > 0 {
        disk.wait(&mut completions);
    }
    assert_eq!(
        device.at_risk(),
        1,
        "an fsync must not cover a write that was still in flight"
    );
    run(&mut disk, Operation::Sync { file }).unwrap();
    assert_eq!(device.at_risk(), 0);
}

#[test]
fn namespace_changes_need_a_directory_fsync() {
    let device = SimulatedDevice::new();
    let mut disk = device.attach();
    let file = open(&mut disk, A);
    run(
        &mut disk,
        Operation::WriteDurable {
            file,
            offset: 0,
            buffer: block(5),
        },
    )
    .unwrap();
    assert!(
        device
            .crash_images(100)
            .iter()
            .any(|image| first_bytes(image, A).is_none())
    );
    sync_root(&mut disk);
    run(
        &mut disk,
        Operation::Rename {
            from: A.into(),
            to: B.into(),
        },
    )
    .unwrap();
    let names: BTreeSet<_> = device
        .crash_images(100)
        .iter()
        .map(SimulatedDevice::files)
        .collect();
    assert_eq!(
        names,
        BTreeSet::from([vec![PathBuf::from(A)], vec![PathBuf::from(B)]])
    );
    sync_root(&mut disk);
    run(&mut disk, Operation::Remove { path: B.into() }).unwrap();
    let names: BTreeSet<_> = device
        .crash_images(100)
        .iter()
        .map(SimulatedDevice::files)
        .collect();
    assert_eq!(names, BTreeSet::from([vec![], vec![PathBuf::from(B)]]));
}

#[test]
fn crash_images_cover_all_subsets_only_when_changes_are_few() {
    let device = SimulatedDevice::new();
    let mut disk = device.attach();
    let file = open(&mut disk, A);
    sync_root(&mut disk);
    for at in 0..4 {
        write(&mut disk, file, at, at as u8 + 1).unwrap();
    }
    let whole = |images: Vec<SimulatedDevice>| -> BTreeSet<Vec<u8>> {
        let mut bytes: Vec<_> = images
            .iter()
            .map(|i| i.read_file(Path::new(A)).unwrap())
            .collect();
        bytes
            .iter_mut()
            .for_each(|bytes| bytes.resize(8 * BLOCK_BYTES, 0));
        let uniform = |b: &&Vec<u8>| b.chunks(BLOCK_BYTES).all(|c| c.iter().all(|x| *x == c[0]));
        bytes.iter().filter(uniform).cloned().collect()
    };
    assert_eq!(
        whole(device.crash_images(100_000)).len(),
        16,
        "expected all 2^4 subsets of the four writes"
    );
    for at in 4..8 {
        write(&mut disk, file, at, at as u8 + 1).unwrap();
    }
    let outcomes = whole(device.crash_images(100_000));
    assert_eq!(
        outcomes.len(),
        2 + 8 + 8,
        "expected images with all writes, none, all but one, and only one"
    );
    assert_eq!(device.crash_images(10).len(), 10);
}

#[test]
fn retrying_a_failed_fsync_does_not_make_the_data_durable() {
    let device = SimulatedDevice::new();
    let mut disk = device.attach();
    let file = open(&mut disk, A);
    sync_root(&mut disk);
    write(&mut disk, file, 0, 3).unwrap();
    device.set_fault_injector(FailNth {
        number: device.operations(),
        fault: Fault::Error(libc::EIO),
    });
    assert!(run(&mut disk, Operation::Sync { file }).is_err());
    run(&mut disk, Operation::Sync { file }).unwrap();
    assert_eq!(
        first_bytes(&device, A),
        Some(vec![3]),
        "the write must stay visible"
    );
    assert!(
        device
            .crash_images(100)
            .iter()
            .any(|image| first_bytes(image, A) == Some(vec![]))
    );
}

#[test]
fn data_of_a_failed_fsync_does_not_overwrite_later_durable_data() {
    let device = SimulatedDevice::new();
    let mut disk = device.attach();
    let file = open(&mut disk, A);
    sync_root(&mut disk);
    write(&mut disk, file, 0, 3).unwrap();
    write(&mut disk, file, 1, 4).unwrap();
    device.set_fault_injector(FailNth {
        number: device.operations(),
        fault: Fault::Error(libc::EIO),
    });
    assert!(run(&mut disk, Operation::Sync { file }).is_err());
    write(&mut disk, file, 0, 5).unwrap();
    run(&mut disk, Operation::Sync { file }).unwrap();
    let images = device.crash_images(1000);
    let outcomes: BTreeSet<_> = images
        .iter()
        .map(|image| first_bytes(image, A).unwrap())
        .collect();
    assert!(outcomes.iter().all(|blocks| blocks[0] == 5), "{outcomes:?}");
    assert!(
        outcomes.contains(&vec![5]) && outcomes.contains(&vec![5, 4]),
        "block 1 must be lost in some images and kept in others: {outcomes:?}"
    );
}

#[test]
fn a_failed_write_can_be_partly_visible() {
    let mut written = BTreeSet::new();
    for padding in 0..20 {
        let device = SimulatedDevice::new();
        let mut disk = device.attach();
        let file = open(&mut disk, A);
        sync_root(&mut disk);
        write(&mut disk, file, 0, 3).unwrap();
        for _ in 0..=padding {
            run(&mut disk, Operation::Sync { file }).unwrap();
        }
        device.set_fault_injector(FailNth {
            number: device.operations(),
            fault: Fault::Error(libc::EIO),
        });
        assert!(write(&mut disk, file, 0, 9).is_err());
        let seen = device.read_file(Path::new(A)).unwrap();
        written.insert(seen.iter().filter(|byte| **byte == 9).count() / SECTOR_BYTES);
        drop(disk);
        device.lose_power(|_| CrashOutcome::Kept);
        assert_eq!(device.read_file(Path::new(A)), Some(seen));
    }
    assert!(
        written.len() > 3,
        "too few distinct sector counts: {written:?}"
    );
}

#[test]
fn a_full_disk_regains_space_when_a_removed_file_is_closed() {
    let device = SimulatedDevice::new();
    device.set_capacity(3 * BLOCK_BYTES as u64);
    let mut disk = device.attach();
    let a = open(&mut disk, A);
    let b = open(&mut disk, B);
    run(
        &mut disk,
        Operation::Allocate {
            file: a,
            offset: 0,
            length: 8192,
        },
    )
    .unwrap();
    // Writing block 1 leaves a hole at block 0, which takes no space.
    write(&mut disk, b, 1, 1).unwrap();
    assert!(write(&mut disk, b, 0, 1).unwrap_err().is_no_space());
    write(&mut disk, a, 1, 1).unwrap();
    assert_eq!(device.used(), 3 * BLOCK_BYTES as u64);
    run(&mut disk, Operation::Remove { path: A.into() }).unwrap();
    assert!(
        write(&mut disk, b, 0, 1).is_err(),
        "a removed file must keep its space while it is open"
    );
    run(&mut disk, Operation::Close { file: a }).unwrap();
    write(&mut disk, b, 0, 1).unwrap();
}

#[test]
fn lost_writes_misdirected_writes_and_bit_flips_can_be_injected() {
    let device = SimulatedDevice::new();
    let mut disk = device.attach();
    let file = open(&mut disk, A);
    for at in 0..3 {
        write(&mut disk, file, at, 9).unwrap();
    }
    let mut inject = |fault, at, fill| {
        device.set_fault_injector(FailNth {
            number: device.operations(),
            fault,
        });
        write(&mut disk, file, at, fill).unwrap();
    };
    inject(Fault::LostWrite, 0, 1);
    assert_eq!(first_bytes(&device, A), Some(vec![9, 9, 9]));
    inject(
        Fault::Misdirected {
            offset: 2 * BLOCK_BYTES as u64,
        },
        0,
        2,
    );
    assert_eq!(first_bytes(&device, A), Some(vec![9, 9, 2]));
    inject(Fault::FlippedBit { bit: 1 }, 1, 4);
    assert_eq!(first_bytes(&device, A), Some(vec![9, 6, 2]));
    device.set_fault_injector(FailNth {
        number: device.operations(),
        fault: Fault::FlippedBit { bit: 0 },
    });
    disk.submit(
        1,
        Operation::Read {
            file,
            offset: 0,
            buffer: block(0),
        },
    );
    let mut completions = Vec::new();
    disk.wait(&mut completions);
    assert_eq!(completions[0].buffer.as_ref().unwrap()[0], 8);
    assert_eq!(
        first_bytes(&device, A),
        Some(vec![9, 6, 2]),
        "a bit flip in a read must not change the stored data"
    );
}

#[test]
fn a_killed_process_keeps_visible_and_submitted_writes() {
    let device = SimulatedDevice::new();
    let mut disk = device.attach();
    let file = open(&mut disk, A);
    write(&mut disk, file, 0, 1).unwrap();
    device.set_fault_injector(|_: &Request<'_>| IoOutcome::after(1000));
    disk.submit(
        1,
        Operation::Write {
            file,
            offset: 4096,
            buffer: block(2),
        },
    );
    drop(disk);
    assert_eq!(first_bytes(&device, A), Some(vec![1]));
    device.advance_to(1000);
    assert_eq!(first_bytes(&device, A), Some(vec![1, 2]));
}

#[test]
fn injected_delays_determine_completion_order() {
    let device = SimulatedDevice::new();
    let mut disk = device.attach();
    let file = open(&mut disk, A);
    let seen = Rc::new(RefCell::new(Vec::new()));
    let recorded = Rc::clone(&seen);
    device.set_fault_injector(move |request: &Request<'_>| {
        recorded
            .borrow_mut()
            .push((request.offset, request.length, request.durable));
        IoOutcome::after(500 - request.offset / 100)
    });
    for at in [0, 8192, 4096] {
        disk.submit(
            at,
            Operation::Write {
                file,
                offset: at,
                buffer: block(1),
            },
        );
    }
    assert_eq!(
        *seen.borrow(),
        [(0, 4096, false), (8192, 4096, false), (4096, 4096, false)]
    );
    let mut completions = Vec::new();
    assert_eq!(device.next_due(), Some(500 - 81));
    device.advance_to(460);
    disk.reap(&mut completions);
    disk.wait(&mut completions);
    let order: Vec<u64> = completions
        .iter()
        .map(|completion| completion.token)
        .collect();
    assert_eq!((order, device.now()), (vec![8192, 4096, 0], 500));
}

#[test]
fn power_can_fail_at_any_operation() {
    let device = SimulatedDevice::new();
    let mut disk = device.attach();
    let file = open(&mut disk, A);
    sync_root(&mut disk);
    device.set_fault_injector(FailNth {
        number: device.operations(),
        fault: Fault::PowerLoss,
    });
    assert!(write(&mut disk, file, 0, 1).is_err());
    assert!(
        write(&mut disk, file, 1, 2).is_err(),
        "every operation after a power loss must fail"
    );
    let outcomes: BTreeSet<_> = device
        .crash_images(1000)
        .iter()
        .map(|image| first_bytes(image, A).unwrap())
        .collect();
    assert!(
        outcomes.contains(&vec![]) && outcomes.contains(&vec![1]),
        "{outcomes:?}"
    );
    device.lose_power(|_| CrashOutcome::Kept);
    assert_eq!(first_bytes(&device, A).unwrap()[0], 1);
    let mut disk = device.attach();
    assert!(run(&mut disk, Operation::List { path: "/".into() }).is_ok());
}

#[test]
#[allow(clippy::too_many_lines, reason = "one case for each error")]
fn errors_match_the_kernel() {
    let device = SimulatedDevice::new();
    let mut disk = device.attach();
    let direct = OpenOptions::read_write().create().direct();
    let opened = run(
        &mut disk,
        Operation::Open {
            path: A.into(),
            options: direct,
        },
    )
    .unwrap();
    let Outcome::Opened {
        file, direct: true, ..
    } = opened
    else {
        panic!("{opened:?}")
    };
    let unaligned = Operation::Write {
        file,
        offset: 512,
        buffer: block(0),
    };
    assert!(matches!(
        run(&mut disk, unaligned),
        Err(DiskError::Failed {
            errno: libc::EINVAL,
            ..
        })
    ));
    let options = OpenOptions::read_write().create_new();
    let again = run(
        &mut disk,
        Operation::Open {
            path: A.into(),
            options,
        },
    );
    assert!(matches!(again, Err(DiskError::AlreadyExists { .. })));
    let missing = Operation::Rename {
        from: B.into(),
        to: A.into(),
    };
    assert!(matches!(
        run(&mut disk, missing),
        Err(DiskError::NotFound { .. })
    ));
    let options = OpenOptions::read_write().create();
    let orphan = run(
        &mut disk,
        Operation::Open {
            path: "/no/such".into(),
            options,
        },
    );
    assert!(matches!(orphan, Err(DiskError::NotFound { .. })));
    let opened = run(
        &mut disk,
        Operation::Open {
            path: A.into(),
            options: OpenOptions::default(),
        },
    );
    let Ok(Outcome::Opened { file, .. }) = opened else {
        panic!("{opened:?}")
    };
    assert!(
        write(&mut disk, file, 0, 1).is_err(),
        "the file is read-only"
    );
    run(&mut disk, Operation::Close { file }).unwrap();
    assert!(matches!(
        write(&mut disk, file, 0, 1),
        Err(DiskError::NotOpen { .. })
    ));
    device.refuse_direct();
    let opened = run(
        &mut disk,
        Operation::Open {
            path: A.into(),
            options: direct,
        },
    )
    .unwrap();
    assert!(matches!(opened, Outcome::Opened { direct: false, .. }));
}

#[test]
fn the_same_seed_gives_the_same_crash() {
    let outcome = |seed| {
        let device = SimulatedDevice::new();
        let mut disk = device.attach();
        let file = open(&mut disk, A);
        sync_root(&mut disk);
        for at in 0..20 {
            write(&mut disk, file, at, at as u8 + 1).unwrap();
        }
        device.lose_power_randomly(seed);
        device.read_file(Path::new(A)).unwrap()
    };
    assert_eq!(outcome(1), outcome(1));
    assert_ne!(outcome(1), outcome(2));
}

#[test]
fn a_removed_file_stays_readable() {
    let (device, path) = (SimulatedDevice::new(), PathBuf::from("/pages"));
    device.write_file(&path, &[7; PAGE_BYTES]);
    let source = SimulatedSource::new(&device, path.clone(), 1 << 20).unwrap();
    let mut disk = device.attach();
    perform(&mut disk, Operation::Remove { path }).unwrap();
    perform(&mut disk, Operation::SyncDirectory { path: "/".into() }).unwrap();
    assert_eq!(device.used(), 0);
    source.populate(PageNumber(0), 1).unwrap();
}
