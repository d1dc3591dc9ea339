//! Encryption in the age format. The backup process holds only public keys.

use std::fs::File;
use std::io::{self, BufReader, Read, Write};
use std::path::PathBuf;
use std::sync::Arc;

/// The start of every age file.
const AGE_MAGIC: &[u8; 19] = b"age-encryption.org/";

/// The maximum size of an identity file.
const MAX_IDENTITY_BYTES: u64 = 1 << 20;

/// A key is unusable, or does not decrypt a file. The messages never contain a key.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages are the documentation")]
pub enum KeyError {
    #[error(
        "invalid --encrypt-to: expected an age public key (age1...), as printed by age-keygen -y"
    )]
    InvalidRecipient,
    #[error("invalid --encrypt-to: post-quantum and X25519 keys cannot be combined")]
    MixedRecipients,
    #[error("{}: {source}", path.display())]
    UnreadableIdentity { path: PathBuf, source: io::Error },
    #[error("{}: expected an age identity file (AGE-SECRET-KEY-1...), as written by age-keygen", .0.display())]
    InvalidIdentity(PathBuf),
    #[error("the file is encrypted: pass the private key with --identity")]
    NoIdentity,
    #[error("the file was encrypted to another key than those in --identity")]
    WrongIdentity,
    #[error("decryption failed: {0}")]
    Decryption(String),
}

/// The public keys to encrypt to. Without any, data is not encrypted.
#[derive(Clone, Default)]
pub struct Recipients(Vec<Recipient>, u64);

type Recipient = Arc<dyn age::Recipient + Send + Sync>;

#[allow(deprecated, reason = "age-keygen generates X25519 keys by default")]
fn parse_recipient(key: &str) -> Result<Recipient, KeyError> {
    if let Ok(key) = key.parse::<age::x25519::Recipient>() {
        return Ok(Arc::new(key));
    }
    match key.parse::<age::pq::Recipient>() {
        Ok(key) => Ok(Arc::new(key)),
        Err(_) => Err(KeyError::InvalidRecipient),
    }
}

impl Recipients {
    /// Parses the age public keys of `--encrypt-to`.
    pub fn parse(keys: &[String]) -> Result<Self, KeyError> {
        let parsed = keys.iter().map(|key| parse_recipient(key.trim()));
        let sorted =
            std::collections::BTreeSet::from_iter(keys.iter().map(|key| key.trim().to_lowercase()));
        let hash = sorted.iter().fold(0, |hash, key| {
            twox_hash::XxHash3_64::oneshot_with_seed(hash, key.as_bytes())
        });
        let recipients = Recipients(parsed.collect::<Result<_, _>>()?, hash);
        if !recipients.is_empty() && recipients.encrypt(io::empty(), io::sink()).is_err() {
            return Err(KeyError::MixedRecipients);
        }
        Ok(recipients)
    }

    /// Whether there is no key, so that files are not encrypted.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Identifies the set of keys; 0 if it is empty.
    pub(crate) fn hash(&self) -> u64 {
        self.1
    }

    pub(crate) fn encrypt(&self, mut plain: impl Read, output: impl Write) -> io::Result<()> {
        let recipients = self.0.iter().map(|key| &**key as &dyn age::Recipient);
        let encryptor = age::Encryptor::with_recipients(recipients);
        let encryptor = encryptor.map_err(|error| io::Error::other(error.to_string()))?;
        let mut writer = encryptor.wrap_output(output)?;
        io::copy(&mut plain, &mut writer)?;
        writer.finish()?.flush()
    }
}

/// The private keys to decrypt with.
#[derive(Default)]
pub struct Identities(Vec<Box<dyn age::Identity + Send + Sync>>);

impl Identities {
    /// Reads the age identity files of `--identity`.
    pub fn load(paths: &[PathBuf]) -> Result<Self, KeyError> {
        let mut all = Vec::new();
        for path in paths {
            let mut text = Vec::new();
            let read = File::open(path)
                .and_then(|file| file.take(MAX_IDENTITY_BYTES).read_to_end(&mut text));
            read.map_err(|source| KeyError::UnreadableIdentity {
                path: path.clone(),
                source,
            })?;
            let file = age::IdentityFile::from_buffer(&text[..]).ok();
            let keys = file.and_then(|file| file.into_identities().ok());
            let keys = keys.filter(|keys| !keys.is_empty());
            all.extend(keys.ok_or_else(|| KeyError::InvalidIdentity(path.clone()))?);
        }
        Ok(Identities(all))
    }

    /// Writes the plaintext of an age file to `output`.
    pub fn decrypt(&self, encrypted: impl Read, output: &mut impl Write) -> Result<(), KeyError> {
        if self.0.is_empty() {
            return Err(KeyError::NoIdentity);
        }
        let keys = self.0.iter().map(|key| &**key as &dyn age::Identity);
        let decryptor = age::Decryptor::new_buffered(BufReader::new(encrypted));
        let mut plain = match decryptor.and_then(|decryptor| decryptor.decrypt(keys)) {
            Ok(plain) => plain,
            Err(age::DecryptError::NoMatchingKeys) => return Err(KeyError::WrongIdentity),
            Err(error) => return Err(KeyError::Decryption(error.to_string())),
        };
        let copied = io::copy(&mut plain, output);
        copied
            .map(drop)
            .map_err(|error| KeyError::Decryption(error.to_string()))
    }
}

/// Whether a file is in the age format.
pub fn is_encrypted_file(file: &File) -> bool {
    use std::os::unix::fs::FileExt as _;
    let mut start = [0; AGE_MAGIC.len()];
    file.read_exact_at(&mut start, 0).is_ok() && start == *AGE_MAGIC
}
