//! The tests of several modules of the engine, as one program: what they use of it is compiled once.

mod authorization;
mod btree_disk;
mod btree_end;
mod btree_model;
mod btree_room;
mod btree_support;
mod effort;
mod forge;
#[allow(clippy::print_stdout, dead_code, unreachable_pub)]
mod fuzz;
mod fuzz_command;
mod fuzz_pages;
mod mvcc_rules;
mod pages_crash;
mod pages_damage;
mod pages_dropped;
mod pages_rot;
mod wal;
mod writing_cost;

/// The server's. That of the C library gives the memory of simulated disks back at once, and most of the time goes to page faults.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
