//! The authentication state that all reactors share: the tokens and the password hashing thread.

use super::credentials::{CallCredentials, CallerIdentity, PasswordId};
use super::hashing::{Busy, HashingThread, JobId};
use super::jwt::JwtTokens;
use super::jwt_keys::JwtError;
use super::simple::SimpleTokens;
use crate::config::RootPassword;
use reeve_engine::auth::{AuthRefusal, AuthState, Secret, TokenChange};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

/// bcrypt ignores anything beyond this length.
const PASSWORD_BYTES: usize = 72;

/// The hash that a password is compared with if the user does not exist, so that the response takes as long as for a real user. It
/// is the hash of a random string at etcd's default cost.
const DUMMY_HASH: &[u8] = b"$2a$10$7EqJtq98hPqEX7fNZaFWoOa5hnhtNGRjukMEmwhtAqKTwqOM1yQIO";

/// The name of the hashing queue for new passwords. One queue is enough, because only administrators can set passwords.
const NEW_PASSWORDS: &[u8] = b"\0new";

/// The parsed value of `--auth-token`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TokenOptions {
    /// Random tokens that every member keeps in memory.
    Simple {
        /// How long a token stays valid after its last use.
        lifetime: Duration,
    },
    /// JSON Web Tokens, with their options.
    Jwt(Vec<(String, String)>),
    /// No tokens: only client certificates identify users.
    None,
}

impl TokenOptions {
    /// Parses `--auth-token`. `seconds` is the lifetime of simple tokens (`--auth-token-ttl`).
    ///
    /// # Errors
    /// [`JwtError::Option`].
    pub(crate) fn parse(text: &str, seconds: u64) -> Result<Self, JwtError> {
        let invalid = |what: &str| JwtError::Option(what.to_owned());
        let (kind, rest) = text.split_once(',').unwrap_or((text, ""));
        let mut options: Vec<(String, String)> = Vec::new();
        for option in rest.split(',').filter(|_| text.contains(',')) {
            let (name, value) = option.split_once('=').ok_or(invalid(option))?;
            let is_known = options.iter().any(|(known, _)| known == name);
            if value.contains('=') || is_known {
                return Err(invalid(option));
            }
            options.push((name.to_owned(), value.to_owned()));
        }
        match kind {
            "simple" => Ok(TokenOptions::Simple {
                lifetime: Duration::from_secs(seconds),
            }),
            "jwt" => Ok(TokenOptions::Jwt(options)),
            "" => Ok(TokenOptions::None),
            other => Err(invalid(other)),
        }
    }
}

/// Why a password cannot be hashed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PasswordError {
    /// See [`Busy`].
    #[error(transparent)]
    Busy(#[from] Busy),
    /// bcrypt would ignore the end of the password.
    #[error("bcrypt: password length exceeds 72 bytes")]
    TooLong,
    /// Hashing failed, for example because no random salt was available.
    #[error("the password cannot be hashed: {0}")]
    Failed(String),
}

/// Why a JWT cannot be signed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SigningError {
    /// See [`Busy`].
    #[error(transparent)]
    Busy(#[from] Busy),
    /// The member has no usable private key.
    #[error("{0}")]
    Failed(String),
}

#[derive(Debug)]
enum Tokens {
    Simple(SimpleTokens),
    Jwt(Box<JwtTokens>),
    None,
}

#[derive(Debug)]
pub(crate) struct Authentication {
    tokens: Tokens,
    hashing: HashingThread,
    cost: u32,
    /// If set, the member serves no client until authentication is enabled.
    root_password: OnceLock<RootPassword>,
    /// The member is still waiting for that.
    is_awaited: AtomicBool,
}

impl Authentication {
    /// Sets up the tokens and starts the hashing thread. `cost` is the bcrypt cost.
    ///
    /// # Errors
    /// The options, or the key files that they name, are invalid.
    pub(crate) fn start(options: &TokenOptions, cost: u32) -> Result<Self, JwtError> {
        let tokens = match options {
            TokenOptions::Simple { lifetime } => Tokens::Simple(SimpleTokens::new(*lifetime)),
            TokenOptions::Jwt(options) => Tokens::Jwt(Box::new(JwtTokens::open(options)?)),
            TokenOptions::None => Tokens::None,
        };
        let hashing = HashingThread::start().map_err(JwtError::Thread)?;
        Ok(Authentication {
            tokens,
            hashing,
            cost,
            root_password: OnceLock::new(),
            is_awaited: AtomicBool::new(false),
        })
    }

    /// Requires authentication to be enabled at startup. Only the first call has an effect.
    pub(crate) fn require(&self, password: RootPassword) {
        self.root_password.get_or_init(|| password);
        self.is_awaited.store(true, Ordering::Release);
    }

    pub(crate) fn root_password(&self) -> Option<&RootPassword> {
        self.root_password.get()
    }

    /// Whether the member is not ready because authentication is required but not enabled yet.
    pub(crate) fn is_awaited(&self) -> bool {
        self.is_awaited.load(Ordering::Acquire)
    }

    pub(crate) fn confirm_enabled(&self) {
        self.is_awaited.store(false, Ordering::Release);
    }

    /// Parses the server's token settings, and loads their keys.
    ///
    /// # Errors
    /// A message for the operator.
    pub(crate) fn for_config(config: &crate::config::Config) -> Result<Self, String> {
        TokenOptions::parse(&config.auth.auth_token, config.auth.auth_token_ttl)
            .and_then(|options| Self::start(&options, config.auth.bcrypt_cost))
            .map_err(|error| error.to_string())
    }

    /// Uses simple tokens and the lowest bcrypt cost.
    #[cfg(test)]
    pub(crate) fn for_tests() -> std::sync::Arc<Self> {
        let lifetime = Duration::from_secs(300);
        let started = Authentication::start(&TokenOptions::Simple { lifetime }, 4);
        std::sync::Arc::new(started.unwrap())
    }

    /// Applies a change to the simple tokens.
    pub(crate) fn apply(&self, change: TokenChange, now: Instant) {
        if let Tokens::Simple(tokens) = &self.tokens {
            tokens.apply(change, now);
        }
    }

    /// See [`SimpleTokens::miss_through`].
    pub(crate) fn miss_through(&self, index: u64) {
        if let Tokens::Simple(tokens) = &self.tokens {
            tokens.miss_through(index);
        }
    }

    /// See [`SimpleTokens::is_missed`].
    pub(super) fn is_missed(&self, credentials: &CallCredentials<'_>) -> bool {
        match (&self.tokens, credentials) {
            (Tokens::Simple(tokens), CallCredentials::Token(token)) => {
                str::from_utf8(token).is_ok_and(|token| tokens.is_missed(token, Instant::now()))
            }
            _ => false,
        }
    }

    /// The log index that must be applied before this simple token can be looked up.
    pub(crate) fn index_of(&self, credentials: &CallCredentials<'_>) -> Option<u64> {
        match (&self.tokens, credentials) {
            (Tokens::Simple(_), CallCredentials::Token(token)) => {
                SimpleTokens::index_of(std::str::from_utf8(token).ok()?)
            }
            _ => None,
        }
    }

    /// The generation of the JWT keys. A verified JWT may be cached until it expires or the generation changes. `None` if JWTs are
    /// not in use; other kinds of token must not be cached.
    pub(super) fn key_generation(&self) -> Option<u64> {
        match &self.tokens {
            Tokens::Jwt(tokens) => Some(tokens.key_generation()),
            Tokens::Simple(_) | Tokens::None => None,
        }
    }

    /// Resolves credentials to a user, given the current auth state.
    pub(super) fn identify(
        &self,
        credentials: &CallCredentials<'_>,
        state: &AuthState,
    ) -> Result<CallerIdentity, AuthRefusal> {
        let token = match credentials {
            CallCredentials::None => return Ok(CallerIdentity::default()),
            CallCredentials::CommonName(name) => {
                return Ok(CallerIdentity {
                    user: name.as_bytes().to_vec(),
                    revision: state.revision,
                    ..CallerIdentity::default()
                });
            }
            CallCredentials::Token(token) => std::str::from_utf8(token),
        };
        let token = token.map_err(|_| AuthRefusal::InvalidToken)?;
        let identity = match &self.tokens {
            Tokens::Simple(tokens) => {
                tokens
                    .user_of(token, Instant::now())
                    .map(|user| CallerIdentity {
                        user,
                        revision: state.revision,
                        ..CallerIdentity::default()
                    })
            }
            Tokens::Jwt(tokens) => tokens.identify(token, SystemTime::now()),
            Tokens::None => None,
        };
        identity.ok_or(AuthRefusal::InvalidToken)
    }

    /// Generates the random part of a simple token; `None` if JWTs are used instead.
    pub(crate) fn generate_token_prefix(&self) -> Result<Option<Secret<String>>, String> {
        match &self.tokens {
            Tokens::Simple(_) => match SimpleTokens::generate_token_prefix() {
                Ok(letters) => Ok(Some(letters)),
                Err(error) => Err(error.to_string()),
            },
            Tokens::Jwt(_) => Ok(None),
            Tokens::None => Err("auth: tokens are disabled".to_owned()),
        }
    }

    /// Signs a JWT for a user whose password was checked at auth revision `revision`.
    pub(crate) async fn sign(
        self: &std::sync::Arc<Self>,
        user: &str,
        revision: u64,
        password: PasswordId,
    ) -> Result<Secret<String>, SigningError> {
        let id = JobId::of(&[user.as_bytes(), &revision.to_le_bytes()]);
        let (auth, name) = (std::sync::Arc::clone(self), user.to_owned());
        let signed = self
            .hashing
            .run(user.as_bytes(), Some(id), move || match &auth.tokens {
                Tokens::Jwt(tokens) => tokens.sign(&name, revision, password, SystemTime::now()),
                _ => Err("auth: tokens are not signed".to_owned()),
            });
        signed.await?.map_err(SigningError::Failed)
    }

    /// Verifies `password` against the `hash` of the user `name`. `hash` is `None` if the user does not exist.
    pub(crate) async fn verify_password(
        &self,
        name: &[u8],
        hash: Option<Secret<Vec<u8>>>,
        password: Secret<String>,
    ) -> Result<bool, Busy> {
        let exists = hash.is_some();
        // All nonexistent users share one hashing queue.
        let queue = if exists { name } else { b"" };
        let hash = hash.unwrap_or_else(|| Secret(DUMMY_HASH.to_vec()));
        // A job can outlive its request, so it must not hold the whole of a long password.
        let password: Vec<u8> = password.0.bytes().take(PASSWORD_BYTES).collect();
        let id = JobId::of(&[name, &hash.0, &password]);
        let compare = move || {
            let Ok(hash) = std::str::from_utf8(&hash.0) else {
                return false;
            };
            bcrypt::verify(password, hash).unwrap_or(false) && exists
        };
        self.hashing.run(queue, Some(id), compare).await
    }

    /// Whether setting `password` would only change the salt of `hash`. A hash of another cost is never verified here, because it
    /// may be too costly, and setting the password again is the way to replace it.
    pub(crate) async fn is_unchanged(
        &self,
        hash: Secret<Vec<u8>>,
        password: &str,
    ) -> Result<bool, Busy> {
        let parts = str::from_utf8(&hash.0).map(str::parse::<bcrypt::HashParts>);
        let has_cost = matches!(parts, Ok(Ok(parts)) if parts.get_cost() == self.cost);
        if !has_cost || password.len() > PASSWORD_BYTES {
            return Ok(false);
        }

        let password = Secret(password.to_owned());
        self.verify_password(NEW_PASSWORDS, Some(hash), password)
            .await
    }

    /// Hashes a new password, in the same format as etcd.
    pub(crate) async fn hash(
        &self,
        password: Secret<String>,
    ) -> Result<Secret<String>, PasswordError> {
        if password.0.len() > PASSWORD_BYTES {
            return Err(PasswordError::TooLong);
        }
        let cost = self.cost;
        let hash = move || match bcrypt::hash_with_result(password.0, cost) {
            Ok(parts) => Ok(Secret(parts.format_for_version(bcrypt::Version::TwoA))),
            Err(error) => Err(PasswordError::Failed(error.to_string())),
        };
        self.hashing.run(NEW_PASSWORDS, None, hash).await?
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::future::block_on;

    #[test]
    fn passwords_are_verified_against_their_hashes() {
        let auth = Authentication::for_tests();
        let secret = |text: &str| Secret(text.to_owned());
        block_on(async {
            for password in ["", "pass", &"x".repeat(72), "ein \0 Paßwort"] {
                let hash = auth.hash(secret(password)).await.unwrap().0;
                assert!(hash.starts_with("$2a$04$"));
                let verify_password = |candidate: &str| {
                    let hash = Some(Secret(hash.clone().into_bytes()));
                    block_on(auth.verify_password(b"ann", hash, secret(candidate))).unwrap()
                };
                assert!(verify_password(password));
                assert!(!verify_password("other"));
                let longer = format!("{password}x");
                assert_eq!(verify_password(&longer), password.len() == PASSWORD_BYTES);
            }
            let long = auth.hash(secret(&"x".repeat(73))).await;
            assert_eq!(long, Err(PasswordError::TooLong));
            let nonexistent = auth.verify_password(b"ann", None, secret(""));
            assert!(!nonexistent.await.unwrap());
        });
    }

    #[test]
    fn only_the_same_password_at_the_same_cost_is_unchanged() {
        let auth = Authentication::for_tests();
        let hash = |password: &str, cost| bcrypt::hash(password, cost).unwrap();
        for (stored, password, is_unchanged) in [
            (hash("pass", 4), "pass", true),
            (hash("other", 4), "pass", false),
            (hash("pass", 5), "pass", false),
            (hash(&"x".repeat(72), 4), &"x".repeat(73), false),
            (String::new(), "pass", false),
        ] {
            let outcome = block_on(auth.is_unchanged(Secret(stored.clone().into()), password));
            assert_eq!(outcome, Ok(is_unchanged), "{stored}");
        }
    }

    #[test]
    fn token_options_are_parsed_as_in_etcd() {
        let read = |text| TokenOptions::parse(text, 300).map_err(|error| error.to_string());
        let simple = TokenOptions::Simple {
            lifetime: Duration::from_secs(300),
        };
        assert_eq!(read("simple"), Ok(simple));
        assert_eq!(read(""), Ok(TokenOptions::None));
        let option = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let options = vec![option("sign-method", "HS256"), option("priv-key", "/k")];
        let jwt = read("jwt,sign-method=HS256,priv-key=/k");
        assert_eq!(jwt, Ok(TokenOptions::Jwt(options)));
        for text in [
            "other",
            "jwt,",
            "jwt,a",
            "jwt,a=b=c",
            "jwt,a=b,a=b",
            "simple,",
        ] {
            let error = read(text).unwrap_err();
            assert!(error.starts_with("auth: invalid auth options"), "{text}");
        }
    }

    #[test]
    fn hashes_from_go_are_verified() {
        // golang.org/x/crypto/bcrypt: GenerateFromPassword("allmine", 10).
        let hash = b"$2a$10$XajjQvNhvvRt5GSeFk1xFeyqRrsxkhBkUiQeg0dt.wU1qD4aFDcga";
        let auth = Authentication::for_tests();
        let candidate = |password: &str| {
            let (hash, password) = (Secret(hash.to_vec()), Secret(password.to_owned()));
            block_on(auth.verify_password(b"ann", Some(hash), password)).unwrap()
        };
        assert!(candidate("allmine") && !candidate("allmines"));
    }

    #[test]
    fn the_dummy_hash_has_the_default_cost() {
        let parts: bcrypt::HashParts = std::str::from_utf8(DUMMY_HASH).unwrap().parse().unwrap();
        assert_eq!(parts.get_cost(), 10);
    }
}
