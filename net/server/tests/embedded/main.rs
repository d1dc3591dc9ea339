//! Tests of members that run inside the test's process, of `reeve local`, and of `reeve` at a terminal.

// Nothing in a test binary is reachable from outside.
#![allow(unreachable_pub)]

#[cfg(test)]
mod client;
#[cfg(test)]
mod local;
#[cfg(test)]
mod manual;
#[cfg(test)]
mod members;
#[cfg(test)]
mod process;
#[cfg(test)]
mod terminal;
