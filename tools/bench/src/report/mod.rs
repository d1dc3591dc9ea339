//! Output: the progress line, text tables and report files.

pub(crate) mod charts;
pub mod compare_html;
pub(crate) mod comparison;
#[cfg(test)]
mod comparison_test;
pub(crate) mod document;
pub(crate) mod hdr_log;
pub(crate) mod html;
mod judgment;
pub(crate) mod live;
pub mod number;
pub mod printer;
mod ratio_thresholds;
mod sentences;
pub mod table;
mod thread_costs;
