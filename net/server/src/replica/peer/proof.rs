//! With `--peer-secret-file`, the peer port serves only callers that prove their knowledge of the secret.
//!
//! The listener answers a link's hello with a refusal whose text ends in a random challenge. The dialer sends the proof as one line,
//! and gets the real response. An HTTP request carries the proof of a fixed challenge in a header.
//!
//! A dialer that lacks the secret logs the refusal. If it is a member, the listener dials it instead
//! (see `reverse`), so a running cluster can adopt a secret one member at a time.

use super::dial::{HANDSHAKE_TIMEOUT, with_timeout};
use crate::protocols::http::{self, Request, Response};
use crate::runtime::reactor;
use crate::runtime::tls::Credentials;
use crate::runtime::transport::TransportStream;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use reeve_peer::{MAGIC, Output, Refusal};
use reeve_platform::browser;
use std::sync::Arc;

/// The text before the challenge. Dialers match it, so it must not change.
const DEMAND: &str = "the answering member requires --peer-secret-file; challenge ";

const MISMATCH: &str =
    "the dialling member lacks the secret in the answering member's --peer-secret-file";

/// The length of a proof's line.
const PROOF_BYTES: usize = 45;

const HTTP_HEADER: &str = "x-reeve-peer-proof";

/// It differs from every random challenge, so the proof in a header opens no link.
const HTTP_CHALLENGE: &str = "http";

/// Challenges the dialer of a link whose hello has been read.
pub(super) async fn demand(
    credentials: &Arc<Credentials>,
    stream: &TransportStream,
) -> Result<(), Refusal> {
    if !credentials.has_peer_secret() {
        return Ok(());
    }
    let mut random = [0; 24];
    getrandom::fill(&mut random).map_err(|error| Refusal::Other(error.to_string()))?;
    let challenge = STANDARD.encode(random);

    let mut output = Output::default();
    output.push_bytes(MAGIC);
    Refusal::Other(format!("{DEMAND}{challenge}")).push(&mut output);
    let exchange = with_timeout(HANDSHAKE_TIMEOUT, async {
        stream.write_all(&output.to_vec()).await?;
        let (mut line, mut length) = ([0; PROOF_BYTES], 0);
        while length < PROOF_BYTES {
            match stream.read(&mut line[length..]).await? {
                0 => break,
                count => length += count,
            }
        }
        Ok(line.trim_ascii_end().to_vec())
    });

    let proof = exchange.await.unwrap_or_default();
    if is_proof(credentials, challenge, proof).await {
        Ok(())
    } else {
        Err(Refusal::Other(MISMATCH.to_owned()))
    }
}

/// The line that answers `refusal`, if that is a challenge and this member has a secret.
pub(super) async fn answer(credentials: &Arc<Credentials>, refusal: &Refusal) -> Option<String> {
    let Refusal::Other(text) = refusal else {
        return None;
    };
    let (credentials, challenge) = (
        Arc::clone(credentials),
        text.strip_prefix(DEMAND)?.to_owned(),
    );
    let proof = reactor::spawn_blocking(move || credentials.prove_peer_secret(&challenge));
    Some(proof.await? + "\n")
}

/// The header for an HTTP request to a peer, if this member has a secret. Blocks on file I/O.
pub(super) fn http_header(credentials: &Credentials) -> Option<(&'static str, String)> {
    Some((HTTP_HEADER, credentials.prove_peer_secret(HTTP_CHALLENGE)?))
}

/// The response to an HTTP request that cannot be from a member. Status 403 would make etcd conclude that it was removed.
pub(crate) async fn refuse_http(
    credentials: &Arc<Credentials>,
    request: &Request,
) -> Option<Response> {
    if request.caller().is_browser() {
        return Some(http::refuse(request, &browser::Refusal::PeerPort));
    }
    if !credentials.has_peer_secret() {
        return None;
    }
    let proof = request.header(HTTP_HEADER).unwrap_or_default();
    let is_member = is_proof(credentials, HTTP_CHALLENGE.to_owned(), proof.into()).await;
    (!is_member).then(|| Response::error(401, MISMATCH))
}

async fn is_proof(credentials: &Arc<Credentials>, challenge: String, proof: Vec<u8>) -> bool {
    let credentials = Arc::clone(credentials);
    reactor::spawn_blocking(move || credentials.is_proof_of_peer_secret(&challenge, &proof)).await
}
