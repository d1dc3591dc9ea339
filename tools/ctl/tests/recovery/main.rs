//! Tests of continuous backup, restore to a time, undo and audit, with `reeve`, `reevectl` and `reeveutl` as users run them.
#![allow(clippy::unwrap_used, clippy::print_stdout, unreachable_pub)]

mod archive;
mod benchmark;
mod clock;
mod cluster;
mod fake_clock;
mod forced;
mod guide;
mod hosts;
mod identity;
mod keys;
mod lineage;
mod logins;
mod long_commands;
mod oracle;
mod random;
mod released;
mod revert;
mod revert_random;
mod s3;
mod settings;
mod slips;
mod status;
mod teams;
mod tools;
mod twin;
mod undo;
mod undo_kubernetes;
mod undo_random;
mod wrong_wal;
mod zones;
