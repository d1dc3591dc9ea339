//! Prevents other local users and other websites from using the credentials of this process.
//!
//! The printed link holds a token that can be exchanged once for a session secret. A copy of the link in a terminal log or in the
//! browser's history is therefore useless.

use crate::failure::Failure;
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use reeve_console::ApiError;
use std::cell::Cell;
use subtle::ConstantTimeEq as _;

pub(super) struct Access {
    token: String,
    is_redeemed: Cell<bool>,
    session: String,
}

impl Access {
    /// Generates the secrets. Also returns the one-time token for the link.
    pub(super) fn new() -> Result<(Self, String), Failure> {
        let token = random_secret()?;
        let access = Access {
            token: token.clone(),
            is_redeemed: Cell::new(false),
            session: random_secret()?,
        };
        Ok((access, token))
    }

    /// Exchanges the one-time token for the session secret.
    pub(super) fn redeem(&self, token: &[u8]) -> Result<&str, ApiError> {
        verify(token, &self.token)?;
        if self.is_redeemed.replace(true) {
            return Err(ApiError::NoSession);
        }
        Ok(&self.session)
    }

    pub(super) fn check(&self, session: &[u8]) -> Result<(), ApiError> {
        verify(session, &self.session)
    }
}

fn verify(presented: &[u8], secret: &str) -> Result<(), ApiError> {
    let matches = bool::from(presented.ct_eq(secret.as_bytes()));
    matches.then_some(()).ok_or(ApiError::NoSession)
}

fn random_secret() -> Result<String, Failure> {
    let mut bytes = [0; 24];
    getrandom::fill(&mut bytes)
        .map_err(|error| Failure::error(format!("cannot generate a token: {error}")))?;
    Ok(URL_SAFE_NO_PAD.encode(bytes))
}
