//! Tests of whole nodes, in one binary so that the node on a simulated disk is compiled once.

mod several_members;
mod single_member;

/// Use the server's allocator. The C library's allocator returns the simulated disks' memory to the kernel immediately, and page
/// faults then dominate the run time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
