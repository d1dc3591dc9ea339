//! The tests of whole nodes, as one program: the node on a simulated disk is compiled once.

mod several_members;
mod single_member;
