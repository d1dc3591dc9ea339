//! The tests of whole members and clusters, as one program: what they share is compiled once.

mod claims;
mod hostile;
mod network;
mod scripts;
mod single_voter;
mod start;
mod support;
