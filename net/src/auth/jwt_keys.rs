//! The keys of JSON web tokens, as their files have them now: new ones need no restart.

use super::jwt::JwtError;
use super::signatures::Signatures;
use reeve_engine::auth::Secret;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock, Weak};
use std::thread;
use std::time::Duration;

/// Between two looks at the files.
const PAUSE: Duration = Duration::from_secs(1);

/// The files of the keys; one may be missing.
#[derive(Clone, Debug)]
pub(super) struct KeyFiles {
    pub(super) method: String,
    pub(super) public: Option<PathBuf>,
    pub(super) private: Option<PathBuf>,
}

/// What stands in them.
#[derive(Clone, Default, PartialEq, Eq)]
struct Contents {
    public: Option<Secret<Vec<u8>>>,
    private: Option<Secret<Vec<u8>>>,
}

/// What tokens are signed and checked with.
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
    /// Reads the files, and looks at them again and again as long as the keys are in use.
    ///
    /// # Errors
    /// What is wrong with them.
    pub(super) fn open(files: KeyFiles) -> Result<Arc<Self>, JwtError> {
        let (keys, mut watch) = Watch::begin(files)?;
        let used = Arc::downgrade(&keys);
        let look = move || {
            loop {
                thread::sleep(PAUSE);
                let Some(keys) = Weak::upgrade(&used) else {
                    return;
                };
                watch.look(&keys);
            }
        };
        let named = thread::Builder::new().name("jwt-keys".to_owned());
        named.spawn(look).map_err(JwtError::Thread)?;
        Ok(keys)
    }

    /// Those of now.
    pub(super) fn signatures(&self) -> Arc<Signatures> {
        Arc::clone(&self.current.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// How often they have changed. What was found with older ones counts no more.
    pub(super) fn changes(&self) -> u64 {
        self.changes.load(Ordering::Acquire)
    }

    fn replace(&self, signatures: Signatures) {
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(signatures);
        self.changes.fetch_add(1, Ordering::Release);
    }
}

/// Whoever looks at the files.
struct Watch {
    files: KeyFiles,
    /// What was taken, or refused, last.
    judged: Contents,
    /// What the last look has found.
    seen: Contents,
    /// What was said about files that cannot be read.
    complaint: String,
}

impl Watch {
    fn begin(files: KeyFiles) -> Result<(Arc<Keys>, Watch), JwtError> {
        let read = files.read()?;
        let keys = Arc::new(Keys {
            current: RwLock::new(Arc::new(files.signatures(&read)?)),
            changes: AtomicU64::new(0),
        });
        let watch = Watch {
            files,
            judged: read.clone(),
            seen: read,
            complaint: String::new(),
        };
        Ok((keys, watch))
    }

    /// Takes new keys that two looks have found alike. A file that is being written may hold half a secret, and half of one is
    /// easily guessed. Whoever writes more slowly than that has to rename the finished file, as the manual says.
    fn look(&mut self, keys: &Keys) {
        let read = match self.files.read() {
            Ok(read) => read,
            Err(error) => return self.complain(&error),
        };
        if read == self.seen && read != self.judged {
            match self.files.signatures(&read) {
                Ok(signatures) => {
                    keys.replace(signatures);
                    self.complaint.clear();
                    crate::info!("reloaded the JWT keys; clients must authenticate again");
                }
                Err(error) => self.complain(&error),
            }
            self.judged = read.clone();
        }
        self.seen = read;
    }

    /// Says once what is wrong.
    fn complain(&mut self, error: &JwtError) {
        let text = error.to_string();
        if text != self.complaint {
            crate::warn!(
                "changed JWT keys cannot be used; keeping the previous ones",
                "error" => text.clone(),
            );
            self.complaint = text;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn only_whole_and_useful_keys_are_taken() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("key");
        let write = |text: &str| fs::write(&path, text).unwrap();
        write("the first secret");
        let files = KeyFiles {
            method: "HS256".to_owned(),
            public: None,
            private: Some(path.clone()),
        };
        let (keys, mut watch) = Watch::begin(files).unwrap();
        let sign = || keys.signatures().sign(b"message").unwrap();
        let first = sign();
        let mut look = |text: Option<&str>| {
            if let Some(text) = text {
                write(text);
            }
            watch.look(&keys);
            (keys.changes(), sign() == first)
        };
        assert_eq!(look(None), (0, true));
        // Half of it is there, then all of it; it has to stay.
        assert_eq!(look(Some("the sec")), (0, true));
        assert_eq!(look(Some("the second secret")), (0, true));
        assert_eq!(look(None), (1, false));
        assert_eq!(look(None), (1, false));
        // An empty secret would be everybody's.
        assert_eq!(look(Some("")), (1, false));
        assert_eq!(look(None), (1, false));
        fs::remove_file(&path).unwrap();
        assert_eq!(look(None), (1, false));
        assert_eq!(look(Some("the first secret")), (1, false));
        assert_eq!(look(None), (2, true));
    }
}
