//! Runs scripted etcdctl sessions and records their output, so that two servers or two clients can be compared.
//!
//! A script is a text file:
//!
//! ```text
//! # A comment.
//! $ put key "a value"                     runs an etcdctl command
//! | a line on its standard input
//! $ lease grant 600
//! > lease L lease ([0-9a-f]{16})          captures a value from the last output, for later use as {L}
//! & w watch key --rev=1                   starts a background command named w
//! < w progress                            writes a line to the standard input of w
//! @ w 3                                   waits until w has printed 3 lines in total
//! ! w                                     stops w and compares its output, all of which must have been awaited
//! - w                                     stops w and ignores its output, which depends on timing
//! = w                                     waits for w to exit and compares its exit code and output
//! ~ 1500                                  sleeps for this many milliseconds
//! % kill                                  acts on the servers; only the cluster tests define such steps
//! ```

pub mod mask;
mod order;
pub mod run;
pub mod script;
