//! WAL crash tests. A long workload is interrupted by a simulated crash after every operation, and every disk state that the crash
//! could leave (a crash image) is recovered. Other tests crash during recovery, or make each operation fail in turn.

use std::collections::BTreeMap;

use bytes::Bytes;
use reeve_engine::disk::{BLOCK_BYTES, Disk};
use reeve_engine::wal::{Event, Notice, Record, Space, WalError, WalOptions};
use reeve_simulated_disk::{
    CrashOutcome, FailNth, Fault, IoOutcome, Request, SECTOR_BYTES, SimulatedDevice,
};
use reeve_tier::Random;

use super::harness::*;
use crate::effort::seeds;

/// Performs a random action on the WAL.
fn random_action(rig: &mut Rig, rng: &mut Random) {
    let (last, term) = (rig.state.last, rig.state.last_term().max(1));
    match rng.below(16) {
        0..8 => {
            let term = term + u64::from(rng.below(8) == 0);
            for ahead in 1..=1 + rng.below(3) {
                let data = vec![rng.below(256) as u8; rng.below(1800) as usize];
                rig.append(entry(last + ahead, term, &data));
            }
        }
        8 => {
            rig.append(vote(term, rng.below(4), last));
        }
        9 if last > rig.state.replaceable_from() => {
            let index = last - rng.below(last - rig.state.replaceable_from());
            rig.append(entry(index, term + 1, b"supersedes"));
        }
        10 => {
            let configuration = Bytes::from(vec![7; rng.below(300) as usize]);
            rig.append(Record::Configuration(configuration));
        }
        11 | 12 if last > rig.state.first + 12 => {
            let index = last - 1 - rng.below(10);
            let term = rig.state.term_of(index).unwrap();
            rig.append(point(index, term));
            rig.truncate_before(index - rng.below(5));
        }
        13 if rng.below(4) == 0 => {
            rig.append(point(last + 1 + rng.below(50), term + 1));
        }
        14 => rig.wal.seal(),
        _ => {}
    }
}

/// Completes some in-flight operations, and calls `inspect` after each step.
fn advance(rig: &mut Rig, steps: u64, inspect: &mut dyn FnMut(&Rig)) -> Result<(), WalError> {
    rig.wal.pump(&mut rig.disk)?;
    inspect(rig);
    for _ in 0..steps {
        if rig.disk.outstanding() == 0 {
            return Ok(());
        }
        if let Some(due) = rig.device.next_due() {
            rig.device.advance_to(due);
        }
        inspect(rig);
        let mut completions = Vec::new();
        rig.disk.reap(&mut completions);
        for completion in completions {
            let event = rig.wal.on_completion(&mut rig.disk, completion)?;
            if event == Some(Event::Space(Space::Full)) {
                rig.wal.retry_space();
            }
            rig.wal.pump(&mut rig.disk)?;
            inspect(rig);
        }
    }
    Ok(())
}

/// Operations take 1 to 50 nanoseconds, so that they complete out of order.
fn jitter(seed: u64) -> impl FnMut(&Request<'_>) -> IoOutcome {
    let mut rng = Random::new(seed);
    move |_: &Request<'_>| IoOutcome::after(1 + rng.below(50))
}

/// Recovers a crash image, and returns the number of its last group (the records of one fsync). The image must hold every
/// acknowledged group, and may also hold the group that was in flight.
fn check_image(rig: &Rig, image: &SimulatedDevice) -> u64 {
    let acknowledged = rig.wal.durable_position().0;
    let (mut disk, recovered) = open(image, options(SMALL_SEGMENT));
    let mut recovered = recovered.unwrap_or_else(|error| panic!("open failed: {error}"));
    let last = recovered.wal.durable_position().0;
    assert!(
        last == acknowledged || last == acknowledged + 1,
        "group {acknowledged} was acknowledged, and {last} is the last one found"
    );
    compare(&mut recovered.wal, &mut disk, rig.state_at(last)).unwrap();
    for notice in recovered.notices {
        if let Notice::TornTail { group, .. } = notice {
            assert_eq!(group, last + 1);
        }
    }
    last
}

fn with_spare_segments(stock: usize) -> WalOptions {
    WalOptions {
        stock,
        ..options(SMALL_SEGMENT)
    }
}

/// The maximum number of crash images per crash point.
const IMAGES: usize = 1000;

#[test]
fn acknowledged_records_survive_every_crash() {
    let (mut operations, mut images) = (0, 0);
    let seeds = seeds(0, 2, 8);
    for seed in seeds.clone() {
        let mut rng = Random::new(seed);
        let mut rig = Rig::on_device(new_device(), with_spare_segments(seed as usize % 2 * 6));
        rig.device.set_fault_injector(jitter(seed));
        let mut seen = (0, 0);
        while rig.device.operations() < 700 {
            random_action(&mut rig, &mut rng);
            let steps = rng.below(4);
            advance(&mut rig, steps, &mut |rig| {
                let now = (rig.device.operations(), rig.device.at_risk());
                if now != seen {
                    seen = now;
                    for image in rig.device.crash_images(IMAGES) {
                        images += 1;
                        check_image(rig, &image);
                    }
                }
            })
            .unwrap();
        }
        operations += rig.device.operations();
    }
    println!("{operations} operations, {images} crash images recovered");
    assert!(
        operations >= 600 * seeds.end && images > 5_000 * seeds.end,
        "{operations} operations, {images} images"
    );
}

/// All crash images in which one block of an in-flight write is unreadable.
fn unreadable_images(device: &SimulatedDevice) -> Vec<SimulatedDevice> {
    unreadable_among(device, &CrashOutcome::Kept)
}

/// Like `unreadable_images`, but `others` says whether the other unsynced writes are kept or lost.
fn unreadable_among(device: &SimulatedDevice, others: &CrashOutcome) -> Vec<SimulatedDevice> {
    let mut writes = Vec::new();
    let _ = device.crash_image(|unit| {
        if !unit.is_name {
            writes.push((unit.number, unit.sectors));
        }
        CrashOutcome::Kept
    });
    let sectors = BLOCK_BYTES / SECTOR_BYTES;
    let blocks = writes.into_iter().flat_map(|(number, count)| {
        let step = sectors * (count / sectors / 16).max(1);
        (3..count).step_by(step).map(move |sector| (number, sector))
    });
    let image = |(number, sector)| {
        device.crash_image(|unit| {
            if unit.number == number {
                CrashOutcome::Unreadable(sector)
            } else if unit.is_name {
                CrashOutcome::Kept
            } else {
                others.clone()
            }
        })
    };
    blocks.map(image).collect()
}

#[test]
fn an_unreadable_block_after_a_crash_loses_nothing() {
    let (mut images, mut truncated) = (0, 0);
    let seeds = seeds(300, 1, 4);
    for seed in seeds.clone() {
        let mut rng = Random::new(seed);
        let mut rig = Rig::new(SMALL_SEGMENT);
        rig.device.set_fault_injector(jitter(seed));
        while rig.device.operations() < 500 {
            random_action(&mut rig, &mut rng);
            advance(&mut rig, rng.below(4), &mut |rig| {
                for image in unreadable_images(&rig.device) {
                    images += 1;
                    let found = check_image(rig, &image);
                    truncated += u32::from(found == rig.wal.durable_position().0);
                    assert_eq!(check_image(rig, &image), found, "a second recovery differs");
                }
            })
            .unwrap();
        }
    }
    println!("{images} crash images with an unreadable block");
    let minimum = 500 * seeds.count() as u32;
    assert!(
        images > minimum && truncated > minimum / 5,
        "{images} images, {truncated} without the group in flight"
    );
}

/// Cuts the power at each operation of a recovery in turn, so that a block that the recovery was writing becomes unreadable.
/// Repeats this for `depth` consecutive recoveries. All acknowledged records must survive each time.
fn crash_startups(rig: &Rig, image: &SimulatedDevice, depth: u32) -> u32 {
    crash_startups_on(rig, image, depth, u64::MAX)
}

/// Like `crash_startups`, on a disk of `capacity` bytes.
fn crash_startups_on(rig: &Rig, image: &SimulatedDevice, depth: u32, capacity: u64) -> u32 {
    let mut images = 0;
    for number in 0.. {
        let trial = image.copy();
        trial.set_capacity(capacity);
        let fault = Fault::PowerLoss;
        trial.set_fault_injector(FailNth { number, fault });
        match open(&trial, options(SMALL_SEGMENT)).1 {
            Ok(_) => break,
            Err(error) => assert!(trial.operations() > number, "open failed: {error}"),
        }
        for after_crash in unreadable_images(&trial) {
            images += 1;
            if depth > 1 {
                images += crash_startups_on(rig, &after_crash, depth - 1, capacity);
            }
            check_image(rig, &after_crash);
        }
    }
    images
}

#[test]
fn an_unreadable_block_after_a_crash_during_recovery_loses_nothing() {
    let mut images = 0;
    let seeds = seeds(400, 1, 2);
    for seed in seeds.clone() {
        let mut rng = Random::new(seed);
        let mut rig = Rig::new(SMALL_SEGMENT);
        rig.device.set_fault_injector(jitter(seed));
        for round in 0..48 {
            random_action(&mut rig, &mut rng);
            advance(&mut rig, 3, &mut |_| {}).unwrap();
            if round % 8 == 7 {
                let after_crash = unreadable_images(&rig.device).into_iter().take(1);
                for image in after_crash.chain([rig.device.copy()]) {
                    images += crash_startups(&rig, &image, 2);
                }
            }
        }
    }
    println!("{images} crash images of startups with an unreadable block");
    assert!(
        images as usize > 200 * seeds.count(),
        "only {images} crash images"
    );
}

/// Kills a recovery between a write and its fsync, so that the write is visible but not durable. The next recovery then loses power
/// at each operation in turn.
fn kill_startups(rig: &Rig, image: &SimulatedDevice) -> u32 {
    let mut images = 0;
    for (killed, number) in (0..).flat_map(|killed| (0..60).map(move |number| (killed, number))) {
        let trial = image.copy();
        let mut writes = 0;
        trial.set_fault_injector(move |request: &Request<'_>| {
            writes += u32::from(request.durable);
            if request.durable && writes == killed + 1 {
                IoOutcome::fault(Fault::Killed)
            } else {
                IoOutcome::IMMEDIATE_SUCCESS
            }
        });
        if open(&trial, options(SMALL_SEGMENT)).1.is_ok() {
            break;
        }
        let (number, fault) = (trial.operations() + number, Fault::PowerLoss);
        trial.set_fault_injector(FailNth { number, fault });
        if open(&trial, options(SMALL_SEGMENT)).1.is_ok() {
            continue;
        }
        for after_crash in unreadable_among(&trial, &CrashOutcome::Lost) {
            images += 1;
            check_image(rig, &after_crash);
        }
    }
    images
}

/// Of three recoveries, the first loses power, the second is killed, and the third loses power again.
#[test]
fn a_recovery_killed_between_crashes_loses_nothing() {
    let mut rig = Rig::new(SMALL_SEGMENT);
    rig.extend(2, 3000);
    rig.settle().unwrap();
    let mut images = kill_startups(&rig, &rig.device.copy());
    for number in 0.. {
        let trial = rig.device.copy();
        let fault = Fault::PowerLoss;
        trial.set_fault_injector(FailNth { number, fault });
        if open(&trial, options(SMALL_SEGMENT)).1.is_ok() {
            break;
        }
        for after_crash in unreadable_images(&trial) {
            images += kill_startups(&rig, &after_crash);
        }
    }
    println!("{images} crash images of startups that follow a killed startup");
    assert!(images > 20, "only {images} crash images");
}

/// Recovery copies the last group to another file before it rewrites the group. Here the disk is full and the WAL has no next
/// segment yet, so the copy must go to a spare file.
#[test]
fn recovery_on_a_full_disk_copies_the_last_group_to_a_spare_file() {
    let mut rig = Rig::new(SMALL_SEGMENT);
    rig.device.set_fault_injector(jitter(7));
    let mut images = 0;
    for round in 0..60 {
        rig.extend(1, 3000);
        let mut seen = 0;
        advance(&mut rig, 1000, &mut |rig| {
            let image = rig.device.copy();
            let is_spare = |path: &std::path::PathBuf| {
                let name = path.to_string_lossy();
                name.ends_with(".spare") && !name.ends_with("next.spare")
            };
            let (spares, segments): (Vec<_>, Vec<_>) =
                image.files().into_iter().partition(is_spare);
            let is_next_missing = segments.len() as u64 == rig.wal.statistics().segments;
            let now = rig.wal.durable_position().0;
            if !spares.is_empty() && is_next_missing && std::mem::replace(&mut seen, now) != now {
                images += crash_startups_on(rig, &image, 1, image.used());
            }
        })
        .unwrap();
        if round % 12 == 11 {
            rig.append(point(rig.state.last, 1));
            rig.settle().unwrap();
            rig.truncate_before(rig.state.last + 1);
            rig.settle().unwrap();
        }
    }
    assert!(images > 10, "only {images} crash images");
}

/// After truncation, the last group can be the only group in the WAL.
#[test]
fn an_interrupted_recovery_keeps_the_only_group() {
    let mut rig = Rig::new(SMALL_SEGMENT);
    while rig.wal.statistics().segments < 3 {
        rig.extend(1, 3000);
        rig.settle().unwrap();
    }
    // The last group is the first of its segment, so this removes all earlier segments.
    rig.truncate_before(rig.state.last);
    rig.settle().unwrap();
    assert_eq!(rig.wal.statistics().segments, 1);
    assert!(crash_startups(&rig, &rig.device.copy(), 2) > 10);
}

#[test]
fn a_recovered_wal_survives_further_crashes() {
    for seed in reeve_tier::seeds(100, reeve_tier::size(3, 10, 40)) {
        let mut rng = Random::new(seed);
        let mut rig = Rig::new(SMALL_SEGMENT);
        for restart in 0..12 {
            rig.device.set_fault_injector(jitter(seed * 100 + restart));
            for _ in 0..rng.below(40) {
                random_action(&mut rig, &mut rng);
                let steps = rng.below(5);
                advance(&mut rig, steps, &mut |_| {}).unwrap();
            }
            let mut images = rig.device.crash_images(1000);
            let image = images.swap_remove(rng.below(images.len() as u64) as usize);
            let last = check_image(&rig, &image.copy());
            let (disk, recovered) = open(&image, options(SMALL_SEGMENT));
            let wal = recovered.unwrap().wal;
            assert_eq!(wal.durable_position().0, last, "a second recovery differs");
            let state = rig.state_at(last).clone();
            rig = Rig::from_recovered(image, disk, wal, state, &rig.history, rig.appended);
        }
        let (device, state) = rig.stop();
        let (mut disk, recovered) = open(&device, options(SMALL_SEGMENT));
        compare(&mut recovered.unwrap().wal, &mut disk, &state).unwrap();
    }
}

/// Cuts the power at one operation of a recovery, then recurses into some of the resulting states, `depth` levels deep. Returns
/// false if the recovery finished before that operation.
fn crash_recovery(
    rig: &Rig,
    image: &SimulatedDevice,
    number: u64,
    depth: u32,
    rng: &mut Random,
    count: &mut u64,
) -> bool {
    let trial = image.copy();
    trial.set_fault_injector(FailNth {
        number,
        fault: Fault::PowerLoss,
    });
    let (disk, recovered) = open(&trial, options(SMALL_SEGMENT));
    if let Ok(recovered) = recovered {
        // Every group that recovery returned must survive another crash.
        let reported = recovered.wal.durable_position().0;
        drop((recovered, disk));
        for after_crash in trial.crash_images(20) {
            assert_eq!(check_image(rig, &after_crash), reported);
        }
        return false;
    }
    for after_crash in trial.crash_images(6) {
        *count += 1;
        check_image(rig, &after_crash.copy());
        if depth > 1 {
            let number = rng.below(40);
            crash_recovery(rig, &after_crash, number, depth - 1, rng, count);
        }
    }
    true
}

#[test]
fn acknowledged_records_survive_a_crash_at_any_point_of_recovery() {
    let mut count = 0;
    let seeds = seeds(200, 1, 4);
    for seed in seeds.clone() {
        let mut rng = Random::new(seed);
        let mut rig = Rig::new(SMALL_SEGMENT);
        rig.device.set_fault_injector(jitter(seed));
        for round in 0..60 {
            random_action(&mut rig, &mut rng);
            advance(&mut rig, 2, &mut |_| {}).unwrap();
            if round % 6 == 5 {
                for image in rig.device.crash_images(5) {
                    let mut crash =
                        |number| crash_recovery(&rig, &image, number, 3, &mut rng, &mut count);
                    assert!((0..).take_while(|number| crash(*number)).count() > 5);
                }
            }
        }
    }
    println!("{count} crash images of recoveries");
    assert!(
        count > 1_000 * seeds.count() as u64,
        "only {count} crash images"
    );
}

/// Runs a script in which operation `number` fails, and checks the result. Returns false if the script has fewer operations.
fn fail_one(number: u64, fault: Fault, stock: usize) -> bool {
    let device = new_device();
    device.set_fault_injector(FailNth { number, fault });
    let mut disk = device.attach();
    let opened = reeve_engine::wal::Wal::open(&mut disk, &directory(), with_spare_segments(stock));
    let state = State::new();
    let Ok(recovered) = opened else {
        drop(disk);
        for image in device.crash_images(50).into_iter().chain([device.copy()]) {
            let (mut disk, recovered) = open(&image, options(SMALL_SEGMENT));
            let mut recovered = recovered.unwrap_or_else(|error| panic!("{number}: {error}"));
            compare(&mut recovered.wal, &mut disk, &state).unwrap();
        }
        return true;
    };
    let history = BTreeMap::from([(0, state.clone())]);
    let mut rig = Rig {
        device,
        disk,
        wal: recovered.wal,
        state,
        history,
        events: Vec::new(),
        appended: BTreeMap::new(),
    };
    let mut rng = Random::new(5);
    // Give the WAL idle time, because it preallocates spare files only while it is idle.
    let mut outcome = advance(&mut rig, 8 * stock as u64, &mut |_| {});
    for _ in 0..90 {
        if outcome.is_err() {
            break;
        }
        random_action_if_alive(&mut rig, &mut rng);
        outcome = advance(&mut rig, 4, &mut |_| {});
    }
    if outcome.is_ok() {
        outcome = advance(&mut rig, 10_000, &mut |_| {});
    }
    if outcome.is_ok() {
        assert!(
            !rig.wal.is_pending(),
            "records are still unsynced after {fault:?} at operation {number}"
        );
    } else {
        assert!(
            rig.wal.append(entry(1, 1, b"")).is_err(),
            "a WAL that has failed must refuse appends"
        );
    }
    for image in rig.device.crash_images(20) {
        check_image(&rig, &image);
    }
    check_image(&rig, &rig.device.copy());
    let has_failed = rig.device.operations() > number;
    if matches!(fault, Fault::Error(_)) {
        check_next_start(&rig);
    }
    has_failed
}

/// Restarts the process without a power loss, and then cuts the power. Every group that recovery returned must survive, even one
/// whose fsync had failed before the restart.
fn check_next_start(rig: &Rig) {
    rig.device
        .set_fault_injector(|_: &Request<'_>| IoOutcome::IMMEDIATE_SUCCESS);
    let (disk, recovered) = open(&rig.device, options(SMALL_SEGMENT));
    let recovered = recovered.unwrap_or_else(|error| panic!("open failed: {error}"));
    let reported = recovered.wal.durable_position().0;
    drop((recovered, disk));
    for image in rig.device.crash_images(20) {
        assert_eq!(check_image(rig, &image), reported);
    }
}

fn random_action_if_alive(rig: &mut Rig, rng: &mut Random) {
    if rig.wal.pump(&mut rig.disk).is_ok() {
        random_action(rig, rng);
    }
}

#[test]
fn acknowledged_records_survive_a_failure_of_any_operation() {
    for fault in [Fault::Error(libc::EIO), Fault::NoSpace, Fault::PowerLoss] {
        for stock in [0, 5] {
            let count = (0..)
                .take_while(|number| fail_one(*number, fault, stock))
                .count();
            println!("{fault:?}: {count} operations failed in turn");
            assert!(count > 200, "only {count} faults were injected");
        }
    }
}

#[test]
fn recovery_fsyncs_a_group_that_was_only_in_the_page_cache() {
    let mut rig = Rig::new(SMALL_SEGMENT);
    rig.extend(2, 10);
    rig.settle().unwrap();
    // Interrupt the WAL after it has written the next group but before the fsync. The group is then present in some crash images.
    let number = rig.device.operations();
    rig.device.set_fault_injector(FailNth {
        number,
        fault: Fault::PowerLoss,
    });
    rig.extend(1, 10);
    assert!(rig.settle().is_err());
    let kept = rig.device.crash_images(1000);
    let with_last_group: Vec<_> = kept
        .iter()
        .filter(|image| check_image(&rig, &image.copy()) == 2)
        .collect();
    assert!(!with_last_group.is_empty());
    for image in with_last_group {
        let unflushed = with_unsynced_last_group(image);
        let (_disk, recovered) = open(&unflushed, options(SMALL_SEGMENT));
        assert_eq!(recovered.unwrap().wal.durable_position().0, 2);
        for image in unflushed.crash_images(1000) {
            assert_eq!(
                check_image(&rig, &image),
                2,
                "a group that recovery returned must survive a crash"
            );
        }
    }
}

/// A copy of the disk on which the last group is visible but not durable.
fn with_unsynced_last_group(image: &SimulatedDevice) -> SimulatedDevice {
    use reeve_engine::disk::{AlignedBuffer, OpenOptions, Operation, Outcome};
    let copy = image.copy();
    let path = copy.files()[0].clone();
    let bytes = copy.read_file(&path).unwrap();
    // Durably erase the last group, then write it back without an fsync.
    let (offset, block) = (2 * 4096, AlignedBuffer::copy_of(&bytes[2 * 4096..3 * 4096]));
    for at in 0..4096 {
        copy.corrupt(&path, offset + at, |byte| byte.fill(0));
    }
    let mut disk = copy.attach();
    let mut completions = Vec::new();
    disk.submit(
        0,
        Operation::Open {
            path,
            options: OpenOptions::read_write(),
        },
    );
    disk.wait(&mut completions);
    let Some(Ok(Outcome::Opened { file, .. })) = completions.pop().map(|done| done.result) else {
        panic!("failed to open the segment")
    };
    disk.submit(
        0,
        Operation::Write {
            file,
            offset,
            buffer: block,
        },
    );
    disk.wait(&mut completions);
    assert_eq!(copy.at_risk(), 1);
    copy
}
