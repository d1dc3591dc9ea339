//! End-to-end tests of the `reeve-bench` binary, against etcd and against fake servers that are correct, slow, faulty or crash.

#![allow(clippy::unwrap_used, reason = "a test's failure is a panic")]

mod accuracy;
mod bystander;
mod calibration;
mod compare;
mod control_plane;
mod etcd;
mod fake;
mod login;
mod profile;
mod released;
mod replay;
mod replay_cost;
mod report;
mod run;
mod settings;
mod verify;
mod versus;
