//! The tests of whole nodes, as one program: the node on a simulated disk is compiled once.

mod several_members;
mod single_member;

/// The server's. That of the C library gives the memory of simulated disks back at once, and most of the time goes to page faults.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
