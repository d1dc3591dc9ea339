//! The engine's integration tests, in one binary so that shared code is compiled once.

mod authorization;
mod btree_disk;
mod btree_end;
mod btree_model;
mod btree_room;
mod btree_support;
mod cold;
mod compaction_cost;
mod effort;
mod forge;
mod fuzz_command;
mod fuzz_pages;
mod mvcc_rules;
mod pages_bit_rot;
mod pages_corruption;
mod pages_crash;
mod pages_dropped;
mod pages_reclaim;
mod read_ahead;
mod wal;
mod writing_cost;

/// The allocator that the server uses. The C library's allocator returns the simulated disks' memory to the OS immediately, so the
/// tests would spend most of their time in page faults.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

use reeve_fuzz as fuzz;
