//! Crash and fault injection tests of the page file. Long workloads are interrupted by a simulated crash after every write, and
//! every disk state that the crash could leave (a crash image) is opened. Other tests make each operation fail in turn, or lose,
//! misdirect or corrupt each write in turn.
//!
//! Goal: after a crash or an error, the file opens at exactly the newest complete checkpoint, or at the one whose meta page was
//! being written. The previous checkpoint also opens, unless its meta page was being overwritten. Silent corruption is reported
//! with its page number.
//!
//! Method: small stores on the simulated disk. Dirty pages are written in small steps, with and without checkpoints.
#![allow(clippy::unwrap_used, clippy::expect_used)]

use crate::btree_support::rig::{Rig, new_device, path};
use crate::btree_support::script::{CACHE_BYTES, End, Script, compare};
use crate::btree_support::{Model, Random, Shape};
use crate::effort;
use reeve_engine::disk::Action;
use reeve_simulated_disk::{CrashOutcome, FailNth, Fault, IoOutcome, Request, SimulatedDevice};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

/// The maximum number of crash images per crash point. It is large enough to cover all outcomes of six unsynced changes.
const IMAGES: usize = 1000;

/// The maximum number of crash images after each injected failure. It is lower because there are hundreds of failures.
const FAILURE_IMAGES: usize = 64;

/// The workload for one seed stops after this many crash images.
const MAX_IMAGES_PER_SEED: u64 = 6_000;

const SHAPE: Shape = Shape {
    keys: 70,
    long_keys: true,
    big_blobs: false,
};

/// Operations take 1 to 50 nanoseconds, so that they complete out of order.
fn jitter(seed: u64) -> impl FnMut(&Request<'_>) -> IoOutcome {
    let mut random = Random::new(seed);
    move |_: &Request<'_>| IoOutcome::after(1 + random.below(50))
}

/// The checkpoints of an empty file: one without records, at index 0.
fn empty_checkpoints() -> BTreeMap<u64, Model> {
    BTreeMap::from([(0, Model::new())])
}

fn begin(device: &SimulatedDevice, seed: u64) -> Script {
    let rig = Rig::open(device, CACHE_BYTES, |_| true).unwrap();
    Script::new(rig, empty_checkpoints(), seed, SHAPE)
}

/// Runs `part` for each seed on all cores, and sums the results.
fn on_all_cores(seeds: std::ops::Range<u64>, part: impl Fn(u64) -> u64 + Sync) -> u64 {
    let cores = std::thread::available_parallelism().map_or(2, usize::from);
    let run = |first: usize| {
        seeds
            .clone()
            .skip(first)
            .step_by(cores)
            .map(&part)
            .sum::<u64>()
    };
    std::thread::scope(|scope| {
        let run = &run;
        let threads: Vec<_> = (0..cores)
            .map(|first| scope.spawn(move || run(first)))
            .collect();
        threads
            .into_iter()
            .map(|thread| thread.join().unwrap())
            .sum()
    })
}

#[test]
fn every_crash_leaves_a_checkpoint() {
    let seeds = effort::seeds(0, 1, 4);
    let minimum = 5_000 * (seeds.end - seeds.start);
    let images = on_all_cores(seeds, |seed| {
        let mut script = begin(&new_device(), seed);
        script.rig.device.set_fault_injector(jitter(seed));
        let (mut images, mut seen) = (0, (0, 0));
        while script.rig.device.operations() < 600 && images < MAX_IMAGES_PER_SEED {
            let stepped = script.step(&mut |script| {
                let device = &script.rig.device;
                let now = (device.operations(), device.at_risk());
                if std::mem::replace(&mut seen, now) != now {
                    for image in device.crash_images(IMAGES) {
                        images += 1;
                        script.check_image(&image);
                    }
                }
            });
            stepped.unwrap();
        }
        images
    });
    println!("{images} crash images opened");
    assert!(images > minimum, "{images} images");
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
    let ends = writes
        .into_iter()
        .flat_map(|(number, count)| [(number, 0), (number, count - 1)]);
    let image = |(number, sector)| {
        device.crash_image(|unit| {
            if unit.number == number {
                CrashOutcome::Unreadable(sector)
            } else {
                others.clone()
            }
        })
    };
    ends.map(image).collect()
}

#[test]
fn an_unreadable_block_after_a_crash_loses_no_checkpoint() {
    let seeds = effort::seeds(21, 1, 4);
    let minimum = 500 * (seeds.end - seeds.start);
    let images = on_all_cores(seeds, |seed| {
        let mut script = begin(&new_device(), seed);
        script.rig.device.set_fault_injector(jitter(seed));
        let (mut images, mut seen) = (0, (0, 0));
        while script.rig.device.operations() < 400 {
            let stepped = script.step(&mut |script| {
                let device = &script.rig.device;
                let now = (device.operations(), device.at_risk());
                if std::mem::replace(&mut seen, now) != now {
                    for image in unreadable_images(device) {
                        images += 1;
                        script.check_image(&image);
                    }
                }
            });
            stepped.unwrap();
        }
        images
    });
    println!("{images} crash images with an unreadable block opened");
    assert!(images > minimum, "{images} images");
}

/// Cuts the power at each operation of a startup in turn, so that a block that the startup was writing becomes unreadable. Repeats
/// this for `depth` consecutive startups. Each time, a checkpoint with an applied index of at most `limit` must open.
fn crash_startups(script: &Script, image: &SimulatedDevice, limit: u64, depth: u32) -> u64 {
    let mut images = 0;
    for number in 0.. {
        let trial = image.copy();
        let fault = Fault::PowerLoss;
        trial.set_fault_injector(FailNth { number, fault });
        match Rig::open(&trial, CACHE_BYTES, |applied| applied <= limit) {
            Ok(_) => break,
            Err(error) => assert!(trial.operations() > number, "open failed: {error}"),
        }
        for after_crash in unreadable_images(&trial) {
            images += 1;
            if depth > 1 {
                images += crash_startups(script, &after_crash, limit, depth - 1);
            }
            let found = script.open_and_check(&after_crash, limit);
            let oldest = script.rig.store.oldest_checkpoint().applied_index;
            assert!(
                found.is_some_and(|index| index >= oldest),
                "recovered a stale or unknown state: {found:?}"
            );
        }
    }
    images
}

#[test]
fn a_crash_during_startup_loses_no_checkpoint() {
    let images = on_all_cores(effort::seeds(40, 1, 2), |seed| {
        let mut script = begin(&new_device(), seed);
        script.rig.device.set_fault_injector(jitter(seed));
        let mut images = 0;
        for _ in 0..4 {
            for _ in 0..20 {
                script.step(&mut |_| {}).unwrap();
            }
            let after_crash = unreadable_images(&script.rig.device).pop();
            for image in after_crash.into_iter().chain([script.rig.device.copy()]) {
                images += crash_startups(&script, &image, u64::MAX, 2);
                // Also start from the older checkpoint, as a node does if the newer one is unreadable.
                let oldest = script.rig.store.oldest_checkpoint().applied_index;
                if script.open_and_check(&image.copy(), oldest).is_some() {
                    images += crash_startups(&script, &image, oldest, 2);
                }
            }
        }
        images
    });
    println!("{images} crash images of startups with an unreadable block");
    assert!(images > 100, "only {images} crash images");
}

/// Kills a startup between a write and its fsync, so that the write is visible but not durable. The next startup then loses power
/// at each operation in turn.
fn kill_startups(script: &Script, image: &SimulatedDevice, limit: u64) -> u64 {
    let mut images = 0;
    for (killed, number) in (0..).flat_map(|killed| (0..40).map(move |number| (killed, number))) {
        let trial = image.copy();
        let mut writes = 0;
        trial.set_fault_injector(move |request: &Request<'_>| {
            writes += u64::from(request.durable);
            if request.durable && writes == killed + 1 {
                IoOutcome::fault(Fault::Killed)
            } else {
                IoOutcome::IMMEDIATE_SUCCESS
            }
        });
        if Rig::open(&trial, CACHE_BYTES, |applied| applied <= limit).is_ok() {
            break;
        }
        let (number, fault) = (trial.operations() + number, Fault::PowerLoss);
        trial.set_fault_injector(FailNth { number, fault });
        if Rig::open(&trial, CACHE_BYTES, |applied| applied <= limit).is_ok() {
            continue;
        }
        for after_crash in unreadable_among(&trial, &CrashOutcome::Lost) {
            images += 1;
            assert!(script.open_and_check(&after_crash, limit).is_some());
        }
    }
    images
}

#[test]
fn a_killed_startup_followed_by_a_crash_loses_no_checkpoint() {
    let images = on_all_cores(44..46, |seed| {
        let mut script = begin(&new_device(), seed);
        let mut images = 0;
        for _ in 0..4 {
            for _ in 0..15 {
                script.step(&mut |_| {}).unwrap();
            }
            let image = script.rig.device.copy();
            images += kill_startups(&script, &image, u64::MAX);
            // Also start from the older checkpoint, as a node does if the newer one is unreadable.
            let oldest = script.rig.store.oldest_checkpoint().applied_index;
            images += kill_startups(&script, &image, oldest);
        }
        images
    });
    assert!(images > 20, "only {images} crash images");
}

#[test]
fn a_store_keeps_working_after_a_crash() {
    let seeds = effort::seeds(100, 6, 30);
    let minimum = 50 * (seeds.end - seeds.start);
    let checkpoints = on_all_cores(seeds, |seed| {
        let mut script = begin(&new_device(), seed);
        let mut checkpoints = 0;
        for restart in 0..12 {
            script
                .rig
                .device
                .set_fault_injector(jitter(seed * 100 + restart));
            for _ in 0..script.random.below(60) {
                script.step(&mut |_| {}).unwrap();
            }
            script.check_working_state().unwrap();
            checkpoints += script.newest;
            let mut images = script.rig.device.crash_images(1000);
            let chosen = script.random.below(images.len() as u64) as usize;
            let image = images.swap_remove(chosen);
            let index = script.check_image(&image.copy());
            // Sometimes open the previous checkpoint, as a node does if the newer one is unreadable.
            let limit = index.saturating_sub(u64::from(script.random.below(4) == 0));
            let rig = Rig::open(&image, CACHE_BYTES, |applied| applied <= limit)
                .or_else(|_| Rig::open(&image, CACHE_BYTES, |_| true))
                .unwrap();
            script = Script::new(rig, script.states, seed * 1000 + restart, SHAPE);
        }
        checkpoints
    });
    assert!(checkpoints > minimum, "{checkpoints} checkpoints");
}

/// Runs a script in which operation `number` fails, and checks the result. Returns false if the script has fewer operations.
fn fail_one(number: u64, fault: Fault) -> bool {
    let device = new_device();
    let first = device.operations();
    device.set_fault_injector(FailNth {
        number: first + number,
        fault,
    });
    let Ok(rig) = Rig::open(&device, CACHE_BYTES, |_| true) else {
        for image in device.crash_images(FAILURE_IMAGES) {
            let rig = Rig::open(&image, CACHE_BYTES, |_| true).unwrap();
            compare(&rig, &Model::new()).unwrap();
        }
        return true;
    };
    let mut script = Script::new(rig, empty_checkpoints(), 5, SHAPE);
    let mut end = Ok(());
    for _ in 0..250 {
        end = script.step(&mut |_| {});
        if end.is_err() {
            break;
        }
    }
    match end {
        Ok(()) | Err(End::DiskFull) => {}
        Err(End::WriteOut) => {
            let plan = script.rig.plan();
            assert!(
                script.rig.store.begin_checkpoint((99, 1), plan).is_none(),
                "no checkpoint may start after a failed write-out"
            );
            script.rig.store.publish();
            script.check_working_state().unwrap();
        }
        Err(End::Damage(corruption)) => panic!("{corruption}"),
    }
    for image in script.rig.device.crash_images(FAILURE_IMAGES) {
        script.check_image(&image);
    }
    script.check_image(&script.rig.device.copy());
    script.rig.device.operations() > first + number
}

#[test]
fn a_failure_of_any_operation_leaves_a_checkpoint() {
    let faults = [Fault::Error(libc::EIO), Fault::NoSpace, Fault::PowerLoss];
    let failed = on_all_cores(0..faults.len() as u64, |which| {
        let fault = faults[which as usize];
        // Fail each of the first 60 operations, which include growing the new file. Later operations are repetitive, so fail only a
        // sample of them.
        let skipped = reeve_tier::size(22, 22, 8);
        let numbers = (0..).map(|number: u64| number + skipped * number.saturating_sub(60));
        numbers
            .take_while(|number| fail_one(*number, fault))
            .count() as u64
    });
    println!("{failed} operations failed in turn");
    assert!(failed > 200, "only {failed} faults were injected");
}

/// Injects a fault into one write of the page file. The returned flag is set once that write happens.
fn inject(device: &SimulatedDevice, number: u64, fault: Fault) -> Rc<RefCell<bool>> {
    let injected = Rc::new(RefCell::new(false));
    let (seen, path) = (Rc::clone(&injected), path());
    let mut writes = 0;
    device.set_fault_injector(move |request: &Request<'_>| {
        if request.action != Action::Write || request.path != path {
            return IoOutcome::IMMEDIATE_SUCCESS;
        }
        writes += 1;
        if writes != number + 1 {
            return IoOutcome::IMMEDIATE_SUCCESS;
        }
        *seen.borrow_mut() = true;
        IoOutcome::fault(fault)
    });
    injected
}

/// Runs a script in which one write fails silently. Returns whether that write happened, and whether the fault was detected.
fn run_with_silent_fault(number: u64, fault: Fault, seed: u64) -> (bool, bool) {
    let mut script = begin(&new_device(), seed);
    let injected = inject(&script.rig.device, number, fault);
    for _ in 0..120 {
        match script.step(&mut |_| {}) {
            Ok(()) => {}
            Err(End::Damage(_)) => return (true, true),
            Err(end) => panic!("a silent fault must not cause an I/O error: {end:?}"),
        }
    }
    let mut found = script.check_working_state().is_err();
    for newest in [u64::MAX, script.newest.saturating_sub(1)] {
        match Rig::open(&script.rig.device.copy(), CACHE_BYTES, |index| {
            index <= newest
        }) {
            Ok(rig) => {
                let compared = compare(&rig, &script.states[&rig.opened_at]);
                assert_eq!(compared.is_ok(), rig.store.verify().is_ok());
                found |= compared.is_err();
            }
            Err(_) => found = true,
        }
    }
    (injected.take(), found)
}

#[test]
fn silent_write_faults_are_detected() {
    let faults = [
        Fault::LostWrite,
        Fault::Misdirected { offset: 11 * 8192 },
        Fault::Misdirected { offset: 0 },
        Fault::FlippedBit { bit: 12_345 },
        Fault::FlippedBit { bit: 70_000 },
    ];
    let found = on_all_cores(0..faults.len() as u64 * 2, |which| {
        let fault = faults[which as usize / 2];
        let results = (0..).map(|number| run_with_silent_fault(number, fault, 50 + which));
        let found = results.take_while(|(injected, _)| *injected);
        found.filter(|(_, found)| *found).count() as u64
    });
    println!("{found} silent faults were detected");
    assert!(found > 100, "only {found} faults were detected");
}
