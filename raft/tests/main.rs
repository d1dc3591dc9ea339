//! Tests of whole members and clusters, in one binary so that shared code is compiled once.

mod claims;
mod exhaustive;
mod hostile;
mod network;
mod scripts;
mod single_voter;
mod start;
mod support;
