//! The connection tests, as one binary. The fuzz tests have their own binaries, because they measure the memory of the whole
//! process.

mod attacks;
mod differential;
mod exchange;
mod keepalive;
mod rules;
mod support;
mod windows;
