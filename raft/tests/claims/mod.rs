//! One test for each claim in figure 2 of the Raft paper and in chapters 3, 4 and 6 of Ongaro's thesis, plus the parts of chapters
//! 9 and 10 that the core uses. Where Reeve differs on purpose, the test says so.

#![allow(clippy::unwrap_used, reason = "a test's failure is a panic")]

mod chapter_3;
mod chapter_4;
mod chapter_6;
mod extensions;
mod figure_2_append;
mod figure_2_rules;
mod figure_2_vote;
mod follower_commit;
mod follower_reads;
mod lab;
