//! `reeve-bench` as a user meets it, with servers of our own that are right, slow, wrong, or die, and with etcd.

#![allow(clippy::unwrap_used, reason = "a test's failure is a panic")]

mod control_plane;
mod etcd;
mod fake;
mod honesty;
mod login;
mod report;
mod run;
mod verify;
