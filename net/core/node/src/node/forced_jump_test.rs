//! A forced cluster raises its revision exactly once, and together with the forcing.

use super::storage::testing;
use crate::{
    MemberRecord, Node, NodeError, NodeOptions, Turn, force_with_jump, usable_checkpoints,
};
use bytes::Bytes;
use reeve_engine::btree::{Store, StoreOptions};
use reeve_engine::command::{Body, COMMAND_FORMAT, Encoder, Header, MemberAttributes, Put};
use reeve_engine::disk::Disk as _;
use reeve_engine::jump::Jump;
use reeve_engine::lineage::Lineage;
use reeve_engine::pages::create_page_file;
use reeve_engine::wal::{Identity, Wal, WalOptions};
use reeve_raft::{ChangeKind, ConfigurationChange};
use reeve_simulated_disk::{
    FailNth, Fault, SimulatedDevice, SimulatedDisk, SimulatedPageFiles, SimulatedSource,
};
use std::path::Path;

const FLOOR: i64 = 3_000_000_000_000;
const JUMP: Jump = Jump::ToFloor(FLOOR as u64);
const PUTS: u8 = 24;

/// The revision after all puts.
const REVISION: i64 = 1 + PUTS as i64;

const RANGE_BYTES: u64 = 64 << 20;

/// One start of member 1.
#[derive(Default)]
struct Start {
    /// The flags are set, and not spent.
    forces: bool,
    /// A fault in this disk operation, counted from the opening of the files.
    fault: Option<(u64, Fault)>,
}

impl Start {
    /// Like the server, spends the flags once the forcing is durable, unless the fault is in the very next operation.
    fn run(&mut self, device: &SimulatedDevice) -> Result<Node<SimulatedDisk>, NodeError> {
        let (mut disk, pages) = (device.attach(), Path::new("/pages"));
        let sizes = WalOptions {
            segment_bytes: 256 << 10,
            cache_bytes: 1 << 10,
            ..WalOptions::new(Identity {
                cluster_id: 1,
                member_id: 1,
            })
        };
        let mut log = Wal::open(&mut disk, Path::new("/wal"), sizes).unwrap();
        if log.created {
            create_page_file(&mut disk, pages, [1, 1]).unwrap();
        }
        let source = Box::new(SimulatedSource::new(device, pages.into(), RANGE_BYTES).unwrap());
        let usable = usable_checkpoints(&log.wal);
        let opened = Store::open(&mut disk, pages, source, &StoreOptions::default(), usable);
        let opened = opened.unwrap();

        let mut options = NodeOptions {
            founders: vec![MemberRecord::bare(1)],
            force_new_cluster: self.forces,
            format: COMMAND_FORMAT,
            request_nonce: 1 + u64::from(!log.created) + device.operations(),
            ..testing::options()
        };
        if !log.created {
            // The replay has to spill pages.
            options.checkpoints.dirty_limit = 96 << 10;
        }
        let first = device.operations();
        if let Some((nth, fault)) = self.fault.take() {
            let number = first + nth;
            device.set_fault_injector(FailNth { number, fault });
            self.fault = Some((number, fault));
        }
        if self.forces {
            force_with_jump(JUMP, &mut log.wal, &opened.store, &mut disk)?;
            self.forces = (self.fault).is_some_and(|(number, _)| number == device.operations());
        }

        let files = Box::new(SimulatedPageFiles {
            device: device.clone(),
            path: pages.into(),
            range_bytes: RANGE_BYTES,
            sizes: StoreOptions::default(),
        });
        Ok(Node::start(options, disk, log, opened, files)?.node)
    }
}

fn restart(device: &SimulatedDevice, forces: bool) -> Node<SimulatedDisk> {
    let fault = None;
    Start { forces, fault }.run(device).unwrap()
}

fn settle(node: &mut Node<SimulatedDisk>) {
    let turn = &mut Turn::default();
    loop {
        node.turn(0, turn).unwrap();
        if !turn.faults.is_empty() {
            let faults = std::mem::take(&mut turn.faults);
            node.reader().space().load_pages(&faults).unwrap();
            node.pages_arrived();
        } else if !turn.work_left && node.disk().outstanding() == 0 {
            return;
        }
    }
}

/// The disk of a member whose writes are only in its WAL, and its cluster's identity.
fn survivor(has_peer: bool) -> (SimulatedDevice, u64) {
    let device = SimulatedDevice::new();
    let mut node = restart(&device, false);
    node.set_wall_clock(1000, None);
    settle(&mut node);
    let mut propose = |body: Body<'_>| {
        let command = Encoder::new().encode(&Header::default(), &body).unwrap();
        node.propose(command).unwrap();
        settle(&mut node);
    };
    propose(Body::MemberAttributes(MemberAttributes {
        member: 1,
        name: b"m1",
        client_urls: b"http://127.0.0.1:1",
        format: COMMAND_FORMAT,
    }));
    for key in 0..PUTS {
        // These bytes cannot be compressed much.
        let value = (0..6000_u32).map(|at| ((at * at * (u32::from(key) + 7)) >> 7) as u8);
        propose(Body::Put(Put {
            key: &[key],
            value: &value.collect::<Vec<u8>>(),
            ..Put::default()
        }));
    }

    if has_peer {
        let change = ConfigurationChange {
            kind: ChangeKind::AddVoter,
            member: 2,
            context: Bytes::new(),
        };
        node.propose_members(&change).unwrap();
        settle(&mut node);
        // The next change makes the first one committed in the WAL too.
        let _ = node.propose_members(&ConfigurationChange {
            member: 3,
            ..change
        });
        settle(&mut node);
    }
    assert_ne!(node.cluster_identity(), 0);
    (device.copy(), node.cluster_identity())
}

fn assert_bumped_once(node: &Node<SimulatedDisk>, old_identity: u64, case: &str) {
    let (state, bumped) = (node.state(), FLOOR);
    assert_eq!([state.revision, state.compacted], [bumped; 2], "{case}");
    assert_eq!(node.members().voters(), [1], "{case}");
    // Otherwise a new member would replay the log, and miss the bump.
    assert_eq!(
        node.consensus().start_point().index,
        state.applied_index,
        "{case}"
    );

    let reader = node.reader();
    let lineage = reader.space().with_pages(|| Lineage::load(&reader.view()));
    let lineage = lineage.unwrap();
    assert_eq!(lineage.predecessors, [old_identity], "{case}");
    assert_eq!(lineage.revision, REVISION, "{case}");
}

#[test]
fn a_crash_at_any_operation_leaves_both_the_forcing_and_one_bump_or_neither() {
    let faults = [Fault::PowerLoss, Fault::Killed];
    for (has_peer, fault) in [(true, faults[0]), (false, faults[0]), (true, faults[1])] {
        let (original, identity) = survivor(has_peer);
        let (mut unchanged, mut completed) = (0, 0);
        for nth in 0.. {
            let case = format!("peer: {has_peer}, {fault:?} at operation {nth}");
            let device = original.copy();
            let mut start = Start {
                forces: true,
                fault: Some((nth, fault)),
            };
            if let Ok(node) = start.run(&device) {
                assert_bumped_once(&node, identity, &case);
                let image = device.crash_images(1).remove(0);
                assert_bumped_once(&restart(&image, false), identity, &case);
                break;
            }

            let images = match fault {
                Fault::Killed => vec![device.copy()],
                _ => device.crash_images(3),
            };
            for image in images {
                // The supervisor repeats the start.
                assert_bumped_once(&restart(&image.copy(), start.forces), identity, &case);

                // The operator has removed the flags.
                let mut node = restart(&image, false);
                if node.state().revision <= REVISION {
                    settle(&mut node);
                    assert!(start.forces, "{case}");
                    assert_eq!(node.members().contains(2), has_peer, "{case}");
                    unchanged += 1;
                } else {
                    assert_bumped_once(&node, identity, &case);
                    completed += 1;
                }
            }
        }
        assert!(unchanged > 0 && completed > 5, "{unchanged}, {completed}");
    }
}
