//! `dump`: prints the contents of a stopped member's files for debugging. It never modifies them, even if they are corrupt, and it
//! omits values.

mod command;
mod line;
mod log;
mod trees;

use crate::options::DumpCommand;
use line::Lines;
use reeve_datadir::failure::Failure;

/// Streams its output to stdout, and therefore returns an empty string.
pub(crate) fn dump(command: &DumpCommand, is_json: bool) -> Result<String, Failure> {
    let files = command.files();
    let mut lines = Lines::new(is_json || files.json);
    let dumped = match command {
        DumpCommand::Log { from, .. } => log::dump(files, *from, &mut lines),
        DumpCommand::Pages { .. } => trees::pages(files, &mut lines),
        DumpCommand::Tree { tree, .. } => trees::records(files, tree.tree(), &mut lines),
    };
    let ended = lines.end();
    dumped.and(ended).map(|()| String::new())
}
