//! The secret of `--peer-secret-file`, by which members recognize each other without certificates.

use aws_lc_rs::{constant_time, hmac, pbkdf2};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use std::fs::File;
use std::io::{self, Read as _};
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

const MAX_SECRET_BYTES: usize = 4096;

/// The secret may be a password, so each guess must be expensive.
const ITERATIONS: NonZeroU32 = NonZeroU32::MIN.saturating_add(99_999);
const SALT: &[u8] = b"reeve peer secret";

/// Why the file cannot be used. No message quotes the secret.
#[derive(Debug, thiserror::Error)]
pub(super) enum SecretError {
    #[error("--peer-secret-file: cannot read {}: {}", .0.display(), .1)]
    Read(PathBuf, io::Error),
    #[error("--peer-secret-file: {} must hold from 1 to {MAX_SECRET_BYTES} bytes", .0.display())]
    Length(PathBuf),
}

/// The file is read for each proof, so that all members can change the secret without a restart.
pub(super) struct PeerSecret {
    path: PathBuf,
    /// The last valid secret, and the key that is derived from it.
    last_valid: Mutex<(Vec<u8>, hmac::Key)>,
}

impl std::fmt::Debug for PeerSecret {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.debug_tuple("PeerSecret").field(&self.path).finish()
    }
}

impl PeerSecret {
    pub(super) fn load(path: &Path) -> Result<Self, SecretError> {
        Ok(PeerSecret {
            path: path.to_owned(),
            last_valid: Mutex::new(with_key(read(path)?)),
        })
    }

    /// The proof of the secret for `challenge`. Blocks on file I/O.
    pub(super) fn prove(&self, challenge: &str) -> String {
        let mut last_valid = self
            .last_valid
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if let Ok(secret) = read(&self.path)
            && secret != last_valid.0
        {
            *last_valid = with_key(secret);
        }
        STANDARD.encode(hmac::sign(&last_valid.1, challenge.as_bytes()))
    }

    /// Blocks on file I/O.
    pub(super) fn is_proof(&self, challenge: &str, proof: &[u8]) -> bool {
        constant_time::verify_slices_are_equal(self.prove(challenge).as_bytes(), proof).is_ok()
    }
}

/// Reads the secret without its final line break.
fn read(path: &Path) -> Result<Vec<u8>, SecretError> {
    let mut secret = Vec::new();
    File::open(path)
        .and_then(|file| {
            file.take(MAX_SECRET_BYTES as u64 + 1)
                .read_to_end(&mut secret)
        })
        .map_err(|error| SecretError::Read(path.to_owned(), error))?;

    let length = secret.trim_ascii_end().len();
    if length == 0 || secret.len() > MAX_SECRET_BYTES {
        return Err(SecretError::Length(path.to_owned()));
    }
    secret.truncate(length);
    Ok(secret)
}

fn with_key(secret: Vec<u8>) -> (Vec<u8>, hmac::Key) {
    let mut key = [0; 32];
    pbkdf2::derive(
        pbkdf2::PBKDF2_HMAC_SHA256,
        ITERATIONS,
        SALT,
        &secret,
        &mut key,
    );
    (secret, hmac::Key::new(hmac::HMAC_SHA256, &key))
}
