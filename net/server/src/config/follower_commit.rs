//! The values of `--follower-commit`.

use super::value::ValueError;
use std::str::FromStr;

/// When the leader lets a follower commit an entry that both have on disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FollowerCommitPolicy {
    /// Only if the other voters are distant.
    #[default]
    Auto,
    /// At any distance.
    Always,
    /// This member does not take part, in either role.
    Never,
}

impl FromStr for FollowerCommitPolicy {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        match text {
            "auto" => Ok(Self::Auto),
            "always" => Ok(Self::Always),
            "never" => Ok(Self::Never),
            _ => Err(ValueError::NotOneOf("auto, always or never")),
        }
    }
}
