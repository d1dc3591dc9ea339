//! The root password with which a member enables authentication. It has no flag, because other users can read a command line.
//!
//! The variables do not have the names that Bitnami's image uses. Its start script runs the server with `ETCD_ROOT_PASSWORD` set and
//! then enables authentication itself, as an anonymous client.

use reeve_engine::auth::Secret;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _};

const VARIABLE: &str = "REEVE_ROOT_PASSWORD";
const FILE_VARIABLE: &str = "REEVE_ROOT_PASSWORD_FILE";

/// bcrypt ignores anything beyond this length.
const MAX_PASSWORD_BYTES: usize = 72;

/// Enough to recognize a password that is too long, even if the file is endless.
const MAX_FILE_BYTES: u64 = 4096;

/// A valid password for the user `root`.
#[derive(Clone, Debug)]
pub(crate) struct RootPassword(pub(crate) Secret<String>);

/// Why the root password cannot be used. No message quotes the password.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RootPasswordError {
    /// The file cannot be read.
    #[error("{FILE_VARIABLE}: cannot read {0}: {1}")]
    Read(String, io::Error),
    /// The password from this variable is empty.
    #[error("{0}: the root password is empty")]
    Empty(&'static str),
    /// The password from this variable is too long.
    #[error("{0}: the root password is longer than {MAX_PASSWORD_BYTES} bytes")]
    TooLong(&'static str),
    /// The password from this variable is not text.
    #[error("{0}: the root password is not valid UTF-8")]
    NotText(&'static str),
}

impl RootPassword {
    /// Returns `None` if neither variable is set. The file takes precedence, and line breaks at its end are ignored.
    ///
    /// # Errors
    /// [`RootPasswordError`]. An empty password is an error, because it usually means that a secret is missing.
    pub(crate) fn from_environment(
        environment: &BTreeMap<String, String>,
    ) -> Result<Option<Self>, RootPasswordError> {
        let (source, password) = match (environment.get(FILE_VARIABLE), environment.get(VARIABLE)) {
            (Some(path), _) => (FILE_VARIABLE, read(path)?),
            (None, Some(password)) => (VARIABLE, password.clone()),
            (None, None) => return Ok(None),
        };
        if password.is_empty() {
            Err(RootPasswordError::Empty(source))
        } else if password.contains(char::REPLACEMENT_CHARACTER) {
            // The lossy conversion would turn a random binary secret into a much weaker password.
            Err(RootPasswordError::NotText(source))
        } else if password.len() > MAX_PASSWORD_BYTES {
            Err(RootPasswordError::TooLong(source))
        } else {
            Ok(Some(RootPassword(Secret(password))))
        }
    }
}

fn read(path: &str) -> Result<String, RootPasswordError> {
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(MAX_FILE_BYTES).read_to_end(&mut bytes))
        .map_err(|error| RootPasswordError::Read(path.to_owned(), error))?;
    let text = String::from_utf8_lossy(&bytes);
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}
