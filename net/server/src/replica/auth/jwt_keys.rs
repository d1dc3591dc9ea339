//! The JWT keys, reloaded when their files change so that rotation needs no restart.

use super::signatures::{KeyError, Signatures};
use reeve_engine::auth::Secret;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock, Weak};
use std::thread;
use std::time::Duration;

/// How often the files are checked.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// An error in the token configuration.
#[derive(Debug, thiserror::Error)]
pub(crate) enum JwtError {
    /// An option is invalid.
    #[error("auth: invalid auth options: {0}")]
    Option(String),
    /// A key file cannot be read.
    #[error("auth: invalid auth options: cannot read {}: {source}", path.display())]
    File {
        path: PathBuf,
        source: std::io::Error,
    },
    /// The keys are invalid.
    #[error("auth: {0}")]
    Key(#[from] KeyError),
    /// The password thread or the key reload thread cannot be started.
    #[error("cannot start an authentication thread: {0}")]
    Thread(std::io::Error),
}

/// The signing method and the key files. One of the files may be omitted.
#[derive(Clone, Debug)]
pub(super) struct KeyFiles {
    pub(super) method: String,
    pub(super) public: Option<PathBuf>,
    pub(super) private: Option<PathBuf>,
}

/// The contents of the key files.
#[derive(Clone, Default, PartialEq, Eq)]
struct Contents {
    public: Option<Secret<Vec<u8>>>,
    private: Option<Secret<Vec<u8>>>,
}

/// The current keys for signing and verifying tokens.
#[derive(Debug)]
pub(super) struct Keys {
    current: RwLock<Arc<Signatures>>,
    changes: AtomicU64,
}

impl KeyFiles {
    fn read(&self) -> Result<Contents, JwtError> {
        let read = |path: &Option<PathBuf>| path.as_deref().map(read_file).transpose();
        Ok(Contents {
            public: read(&self.public)?,
            private: read(&self.private)?,
        })
    }

    fn signatures(&self, contents: &Contents) -> Result<Signatures, JwtError> {
        let (public, private) = (contents.public.as_ref(), contents.private.as_ref());
        Ok(Signatures::new(&self.method, public, private)?)
    }
}

fn read_file(path: &Path) -> Result<Secret<Vec<u8>>, JwtError> {
    std::fs::read(path)
        .map(Secret)
        .map_err(|source| JwtError::File {
            path: path.to_owned(),
            source,
        })
}

impl Keys {
    /// Loads the keys, and keeps polling their files for as long as the keys are in use.
    ///
    /// # Errors
    /// The files are unreadable or invalid.
    pub(super) fn open(files: KeyFiles) -> Result<Arc<Self>, JwtError> {
        let (keys, mut reloader) = Reloader::begin(files)?;
        let weak_keys = Arc::downgrade(&keys);
        let poll = move || {
            loop {
                thread::sleep(POLL_INTERVAL);
                let Some(keys) = Weak::upgrade(&weak_keys) else {
                    return;
                };
                reloader.poll(&keys);
            }
        };
        let builder = thread::Builder::new().name("jwt-keys".to_owned());
        builder
            .spawn(crate::runtime::scope::inherit(poll))
            .map_err(JwtError::Thread)?;
        Ok(keys)
    }

    /// The current keys.
    pub(super) fn signatures(&self) -> Arc<Signatures> {
        Arc::clone(&self.current.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// The number of reloads. A reload invalidates all cached verification results.
    pub(super) fn changes(&self) -> u64 {
        self.changes.load(Ordering::Acquire)
    }

    fn replace(&self, signatures: Signatures) {
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(signatures);
        self.changes.fetch_add(1, Ordering::Release);
    }
}

/// Polls the key files for changes.
struct Reloader {
    files: KeyFiles,
    /// The contents that were last loaded or rejected.
    processed: Contents,
    /// The contents at the previous poll.
    seen: Contents,
    /// The last error that was logged.
    last_error: String,
}

impl Reloader {
    fn begin(files: KeyFiles) -> Result<(Arc<Keys>, Reloader), JwtError> {
        let read = files.read()?;
        let keys = Arc::new(Keys {
            current: RwLock::new(Arc::new(files.signatures(&read)?)),
            changes: AtomicU64::new(0),
        });
        let reloader = Reloader {
            files,
            processed: read.clone(),
            seen: read,
            last_error: String::new(),
        };
        Ok((keys, reloader))
    }

    /// Loads new keys once two consecutive polls have read the same contents. The wait matters because a file that is being written
    /// may hold a truncated secret, which would be easy to guess. A writer that takes longer than one poll interval must write a
    /// temporary file and rename it into place.
    fn poll(&mut self, keys: &Keys) {
        let read = match self.files.read() {
            Ok(read) => read,
            Err(error) => return self.warn_once(&error),
        };
        if read == self.seen && read != self.processed {
            match self.files.signatures(&read) {
                Ok(signatures) => {
                    keys.replace(signatures);
                    self.last_error.clear();
                    crate::info!("reloaded the JWT keys; clients must authenticate again");
                }
                Err(error) => self.warn_once(&error),
            }
            self.processed = read.clone();
        }
        self.seen = read;
    }

    /// Logs an error, unless it is the same as the last one.
    fn warn_once(&mut self, error: &JwtError) {
        let text = error.to_string();
        if text != self.last_error {
            crate::warn!(
                "changed JWT keys cannot be used; keeping the previous ones",
                "error" => text.clone(),
            );
            self.last_error = text;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn only_stable_and_valid_keys_are_loaded() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("key");
        let write = |text: &str| fs::write(&path, text).unwrap();
        write("the first secret");
        let files = KeyFiles {
            method: "HS256".to_owned(),
            public: None,
            private: Some(path.clone()),
        };
        let (keys, mut reloader) = Reloader::begin(files).unwrap();
        let sign = || keys.signatures().sign(b"message").unwrap();
        let first = sign();
        let mut poll = |text: Option<&str>| {
            if let Some(text) = text {
                write(text);
            }
            reloader.poll(&keys);
            (keys.changes(), sign() == first)
        };
        assert_eq!(poll(None), (0, true));
        // A partial write, then the full secret. It is loaded only once it is stable.
        assert_eq!(poll(Some("the sec")), (0, true));
        assert_eq!(poll(Some("the second secret")), (0, true));
        assert_eq!(poll(None), (1, false));
        assert_eq!(poll(None), (1, false));
        // An empty secret is rejected, because it would let any client sign tokens.
        assert_eq!(poll(Some("")), (1, false));
        assert_eq!(poll(None), (1, false));
        fs::remove_file(&path).unwrap();
        assert_eq!(poll(None), (1, false));
        assert_eq!(poll(Some("the first secret")), (1, false));
        assert_eq!(poll(None), (2, true));
    }
}
