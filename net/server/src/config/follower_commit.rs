//! The values of `--follower-commit`.

use std::str::FromStr;

/// When the leader lets a follower commit an entry that both have on disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum FollowerCommitPolicy {
    /// Only if the other voters are distant.
    #[default]
    Auto,
    Always,
    /// This member does not take part, in either role.
    Never,
}

impl FromStr for FollowerCommitPolicy {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "auto" => Ok(Self::Auto),
            "always" => Ok(Self::Always),
            "never" => Ok(Self::Never),
            _ => Err("it must be auto, always or never".to_owned()),
        }
    }
}
