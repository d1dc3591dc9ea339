//! The tests of whole connections, as one program. The fuzz tests have their own: they count all memory of their process.

mod attacks;
mod differential;
mod exchange;
mod keepalive;
mod random;
mod rules;
mod support;
mod windows;
