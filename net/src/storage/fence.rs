//! The mark on the data directory of a member that was found to differ from the others: it must not serve again.

use super::durable::write_durably;
use super::remedy::FatalError;
use std::io;
use std::path::Path;

/// Its name in the directory `member`.
const NAME: &str = "reeve.fenced";

/// Leaves the mark, with the reason for whoever finds it.
///
/// # Errors
/// Those of the disk.
pub(crate) fn mark(member: &Path, reason: &str) -> io::Result<()> {
    write_durably(&member.join(NAME), format!("{reason}\n").as_bytes())
}

/// Refuses a directory with the mark.
///
/// # Errors
/// The reason, and what to do.
pub(crate) fn check(member: &Path) -> Result<(), FatalError> {
    let path = member.join(NAME);
    match std::fs::read_to_string(&path) {
        Ok(reason) => Err(FatalError::NeedsRepair(format!(
            "{}: {}. This member does not serve again with this data: build it anew from the others with `reeve rebuild` \
             and the flags of this start",
            path.display(),
            reason.trim_end()
        ))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(format!("{}: {error}", path.display()).into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_marked_directory_is_refused_with_the_reason() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(check(directory.path()), Ok(()));
        mark(directory.path(), "it differs at entry 7").unwrap();
        let refused = check(directory.path()).unwrap_err();
        assert!(
            refused.to_string().contains("it differs at entry 7"),
            "{refused}"
        );
        assert!(refused.needs_repair(), "{refused}");
    }
}
