//! Simple tokens: random letters, followed by the index of the Raft log entry that issued the token.
//!
//! Each member keeps all tokens in memory. A token expires when it has been unused for `--auth-token-ttl`.

use crate::runtime::planted::{Bug, is_planted};
use reeve_engine::auth::{Secret, TokenChange};
use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError, RwLock};
use std::time::{Duration, Instant};

/// The number of random letters in a token, about 91 bits.
const TOKEN_LETTERS: usize = 16;

const ALPHABET: &[u8; 52] = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";

/// Expired tokens are swept when the table has doubled in size since the last sweep and has at least this many entries.
const MIN_SWEEP_SIZE: usize = 1024;

/// The length of a token with the largest index.
const MAX_TOKEN_BYTES: usize = TOKEN_LETTERS + 21;

/// The number of missed tokens whose first use is remembered.
const MAX_MISSED: usize = 4096;

/// How long after its first use a token counts as missed. That covers all the streams that a client reopens with one token. It then
/// counts as invalid, because some clients log in again only after that error.
const MISSED_WINDOW: Duration = Duration::from_secs(2);

/// The tokens that this member knows.
pub(crate) struct SimpleTokens {
    /// How long a token stays valid after its last use.
    lifetime: Duration,
    /// The origin of the millisecond timestamps.
    start: Instant,
    table: RwLock<TokenTable>,
    /// Entries up to this index may have issued tokens that are valid on other members, but are not in the table.
    missed_index: AtomicU64,
    /// The missed tokens that clients have used, with the time of their first use.
    missed: Mutex<VecDeque<(String, Instant)>>,
}

#[derive(Default)]
struct TokenTable {
    by_token: HashMap<String, Token>,
    /// The number of tokens that survived the last sweep.
    size_after_sweep: usize,
}

struct Token {
    user: Vec<u8>,
    /// The expiry time, in milliseconds since `start`.
    expires_at: AtomicU64,
}

impl std::fmt::Debug for SimpleTokens {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.debug_struct("SimpleTokens")
            .field("lifetime", &self.lifetime)
            .finish_non_exhaustive()
    }
}

impl SimpleTokens {
    /// Creates an empty table whose tokens expire `lifetime` after their last use.
    pub(crate) fn new(lifetime: Duration) -> Self {
        SimpleTokens {
            lifetime,
            start: Instant::now(),
            table: RwLock::default(),
            missed_index: AtomicU64::new(0),
            missed: Mutex::default(),
        }
    }

    /// Generates the random part of a new token.
    pub(crate) fn generate_token_prefix() -> Result<Secret<String>, getrandom::Error> {
        let mut letters = String::with_capacity(TOKEN_LETTERS);
        while letters.len() < TOKEN_LETTERS {
            let mut bytes = [0; 2 * TOKEN_LETTERS];
            getrandom::fill(&mut bytes)?;
            // Reject bytes above the largest multiple of 52, to avoid modulo bias.
            let unbiased = bytes.iter().filter(|byte| **byte < 4 * 52);
            let drawn = unbiased.map(|byte| char::from(ALPHABET[usize::from(byte % 52)]));
            letters.extend(drawn.take(TOKEN_LETTERS - letters.len()));
        }
        Ok(Secret(letters))
    }

    /// The index of the entry that issued a token; `None` if the token is malformed.
    pub(crate) fn index_of(token: &str) -> Option<u64> {
        let (_, index) = token.split_once('.')?;
        // Check the digits first, because `parse` would accept a leading `+`.
        let is_number = index.bytes().all(|byte| byte.is_ascii_digit());
        is_number.then(|| index.parse().ok()).flatten()
    }

    /// Returns the user of a valid token, and extends the token's lifetime.
    pub(crate) fn user_of(&self, token: &str, now: Instant) -> Option<Vec<u8>> {
        let table = self.table.read().unwrap_or_else(PoisonError::into_inner);
        let token = table.by_token.get(token)?;
        let now = self.milliseconds(now);
        if token.expires_at.load(Ordering::Relaxed) < now {
            return None;
        }
        token
            .expires_at
            .store(self.expiry_from(now), Ordering::Relaxed);
        Some(token.user.clone())
    }

    /// Issues or revokes tokens.
    pub(crate) fn apply(&self, change: TokenChange, now: Instant) {
        let now = self.milliseconds(now);
        let mut table = self.table.write().unwrap_or_else(PoisonError::into_inner);
        match change {
            TokenChange::Issued { user, token } => {
                if table.by_token.len() >= MIN_SWEEP_SIZE.max(2 * table.size_after_sweep) {
                    table
                        .by_token
                        .retain(|_, token| token.expires_at.load(Ordering::Relaxed) >= now);
                    table.size_after_sweep = table.by_token.len();
                }
                let expires_at = AtomicU64::new(self.expiry_from(now));
                table.by_token.insert(token.0, Token { user, expires_at });
            }
            TokenChange::RevokedOf(_) if is_planted(Bug::TokenSurvivesPasswordChange) => {}
            TokenChange::RevokedOf(user) => table.by_token.retain(|_, token| token.user != user),
            TokenChange::AllRevoked => table.by_token.clear(),
        }
    }

    /// Records that a restart or a snapshot has lost the tokens of the entries up to `index`.
    pub(crate) fn miss_through(&self, index: u64) {
        self.missed_index.fetch_max(index, Ordering::Relaxed);
    }

    /// Whether the token may be valid on other members, although this one has lost it. See [`MISSED_WINDOW`].
    pub(crate) fn is_missed(&self, token: &str, now: Instant) -> bool {
        let missed_index = self.missed_index.load(Ordering::Relaxed);
        if token.len() > MAX_TOKEN_BYTES
            || Self::index_of(token).is_none_or(|index| index > missed_index)
            || self.user_of(token, now).is_some()
        {
            return false;
        }
        let mut missed = self.missed.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, first_use)) = missed.iter().rfind(|(known, _)| known == token) {
            return now < *first_use + MISSED_WINDOW;
        }
        if missed.len() == MAX_MISSED {
            missed.pop_front();
        }
        missed.push_back((token.to_owned(), now));
        true
    }

    fn milliseconds(&self, now: Instant) -> u64 {
        now.saturating_duration_since(self.start).as_millis() as u64
    }

    fn expiry_from(&self, now: u64) -> u64 {
        now.saturating_add(self.lifetime.as_millis() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn issued(user: &str, token: &str) -> TokenChange {
        TokenChange::Issued {
            user: user.into(),
            token: Secret(token.to_owned()),
        }
    }

    #[test]
    fn each_use_extends_a_tokens_lifetime() {
        let tokens = SimpleTokens::new(Duration::from_secs(300));
        let at = |seconds| tokens.start + Duration::from_secs(seconds);
        tokens.apply(issued("ann", "abc.7"), at(0));
        for seconds in [200, 400, 700] {
            assert_eq!(tokens.user_of("abc.7", at(seconds)), Some(b"ann".to_vec()));
        }
        assert_eq!(tokens.user_of("abc.7", at(1001)), None);
        assert_eq!(tokens.user_of("abc.8", at(0)), None);
    }

    #[test]
    fn a_lost_token_counts_as_missed_for_a_while_after_its_first_use() {
        let tokens = SimpleTokens::new(Duration::from_secs(300));
        let now = tokens.start + Duration::from_secs(100);
        tokens.miss_through(7);
        tokens.apply(issued("ann", "known.6"), now);
        let missed = ["t.7", "t.7", "t.8", "known.6"].map(|token| tokens.is_missed(token, now));
        assert_eq!(missed, [true, true, false, false]);
        assert_eq!(tokens.user_of("t.7", now), None);
        assert!(!tokens.is_missed("t.7", now + MISSED_WINDOW));
    }

    #[test]
    fn expired_tokens_are_freed() {
        let tokens = SimpleTokens::new(Duration::from_secs(1));
        for number in 0..100_000_u64 {
            let now = tokens.start + Duration::from_millis(number);
            tokens.apply(issued("ann", &format!("t.{number}")), now);
        }
        assert!(tokens.table.read().unwrap().by_token.len() <= 3 * MIN_SWEEP_SIZE);
    }

    #[test]
    fn tokens_are_revoked_per_user_or_all_at_once() {
        let tokens = SimpleTokens::new(Duration::from_secs(300));
        let now = tokens.start;
        let change = |change| {
            tokens.apply(change, now);
            ["a.1", "b.2"].map(|token| tokens.user_of(token, now).is_some())
        };
        change(issued("ann", "a.1"));
        assert_eq!(change(issued("bob", "b.2")), [true, true]);
        assert_eq!(
            change(TokenChange::RevokedOf(b"ann".to_vec())),
            [false, true]
        );
        assert_eq!(change(TokenChange::AllRevoked), [false, false]);
    }

    #[test]
    fn tokens_are_random_letters_and_an_index() {
        let (one, other) = (
            SimpleTokens::generate_token_prefix().unwrap(),
            SimpleTokens::generate_token_prefix().unwrap(),
        );
        assert!(one != other);
        assert!(one.0.len() == TOKEN_LETTERS && one.0.bytes().all(|byte| ALPHABET.contains(&byte)));
        assert_eq!(SimpleTokens::index_of("abc.77"), Some(77));
        for token in [
            "",
            "abc",
            "abc.",
            "abc.7.7",
            "abc.+7",
            "abc.-1",
            "abc.99999999999999999999",
        ] {
            assert_eq!(SimpleTokens::index_of(token), None, "{token}");
        }
    }
}
