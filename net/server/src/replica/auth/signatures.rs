//! The JSON web signature algorithms (RFC 7518): HS, RS, PS and ES with 256, 384 and 512, and EdDSA.

use aws_lc_rs::hmac;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{
    self, EcdsaKeyPair, EcdsaSigningAlgorithm, Ed25519KeyPair, KeyPair as _, ParsedPublicKey,
    RsaEncoding, RsaKeyPair, VerificationAlgorithm,
};
use reeve_engine::auth::Secret;
use reeve_tls::pem;
use x509_parser::prelude::{FromDer as _, SubjectPublicKeyInfo, X509Certificate};
use x509_parser::public_key::RSAPublicKey;

/// Why the JWT keys cannot be used. All messages except that of `Unusable` are the same as etcd's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum KeyError {
    /// The signing method is unknown.
    #[error("invalid auth signature method")]
    Method,
    /// No key was configured for the method.
    #[error("missing key data")]
    Missing,
    /// The public key does not match the private key.
    #[error("public and private keys don't match")]
    Mismatch,
    /// A public key alone can verify tokens but not sign them.
    #[error("token signing attempted with verify-only key")]
    VerifyOnly,
    /// A file does not contain the kind of key that the method needs.
    #[error("the {0} cannot be used: {1}")]
    Unusable(&'static str, String),
}

/// An algorithm with its keys.
trait Scheme: Send + Sync {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, KeyError>;
    fn verify(&self, message: &[u8], signature: &[u8]) -> bool;
}

/// A signing method with its keys.
pub(super) struct Signatures {
    method: String,
    scheme: Box<dyn Scheme>,
}

impl std::fmt::Debug for Signatures {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.debug_struct("Signatures")
            .field("method", &self.method)
            .finish_non_exhaustive()
    }
}

type File<'a> = Option<&'a Secret<Vec<u8>>>;

impl Signatures {
    /// Parses the keys from the contents of their files.
    pub(super) fn new(method: &str, public: File<'_>, private: File<'_>) -> Result<Self, KeyError> {
        let scheme: Box<dyn Scheme> = match method {
            "HS256" => hmac_scheme(hmac::HMAC_SHA256, private)?,
            "HS384" => hmac_scheme(hmac::HMAC_SHA384, private)?,
            "HS512" => hmac_scheme(hmac::HMAC_SHA512, private)?,
            _ => Box::new(Asymmetric::new(
                Algorithm::from_name(method)?,
                public,
                private,
            )?),
        };
        Ok(Signatures {
            method: method.to_owned(),
            scheme,
        })
    }

    /// The name of the signing method, such as `RS256`.
    pub(super) fn method(&self) -> &str {
        &self.method
    }

    /// Signs a message.
    pub(super) fn sign(&self, message: &[u8]) -> Result<Vec<u8>, KeyError> {
        self.scheme.sign(message)
    }

    /// Verifies the signature of a message.
    pub(super) fn verify(&self, message: &[u8], signature: &[u8]) -> bool {
        self.scheme.verify(message, signature)
    }
}

const PRIVATE: &str = "private key";
const PUBLIC: &str = "public key";

fn unusable(which: &'static str, why: &str) -> KeyError {
    KeyError::Unusable(which, why.to_owned())
}

/// Chooses the verification key from the configured public key and the one derived from the private key. If both exist, they must
/// be equal.
fn verification_key<T: PartialEq>(
    configured_key: Option<T>,
    own: Option<T>,
) -> Result<T, KeyError> {
    match (configured_key, own) {
        (None, None) => Err(KeyError::Missing),
        (Some(key), None) | (None, Some(key)) => Ok(key),
        (Some(configured_key), Some(own)) if configured_key == own => Ok(own),
        _ => Err(KeyError::Mismatch),
    }
}

struct HmacScheme(hmac::Key);

fn hmac_scheme(algorithm: hmac::Algorithm, private: File<'_>) -> Result<Box<dyn Scheme>, KeyError> {
    // As in etcd, the secret is the raw content of the file.
    let key = private.filter(|key| !key.0.is_empty());
    let key = key.ok_or(KeyError::Missing)?;
    Ok(Box::new(HmacScheme(hmac::Key::new(algorithm, &key.0))))
}

impl Scheme for HmacScheme {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, KeyError> {
        Ok(hmac::sign(&self.0, message).as_ref().to_vec())
    }

    fn verify(&self, message: &[u8], signature: &[u8]) -> bool {
        hmac::verify(&self.0, message, signature).is_ok()
    }
}

/// How a public-key algorithm signs.
#[derive(Clone, Copy)]
enum SigningKind {
    Rsa(&'static dyn RsaEncoding),
    Ecdsa(&'static EcdsaSigningAlgorithm),
    Ed25519,
}

#[derive(Clone, Copy)]
struct Algorithm(SigningKind, &'static dyn VerificationAlgorithm);

impl Algorithm {
    fn from_name(method: &str) -> Result<Self, KeyError> {
        use SigningKind::{Ecdsa, Ed25519, Rsa};
        use signature::*;
        Ok(match method {
            "RS256" => Algorithm(Rsa(&RSA_PKCS1_SHA256), &RSA_PKCS1_2048_8192_SHA256),
            "RS384" => Algorithm(Rsa(&RSA_PKCS1_SHA384), &RSA_PKCS1_2048_8192_SHA384),
            "RS512" => Algorithm(Rsa(&RSA_PKCS1_SHA512), &RSA_PKCS1_2048_8192_SHA512),
            "PS256" => Algorithm(Rsa(&RSA_PSS_SHA256), &RSA_PSS_2048_8192_SHA256),
            "PS384" => Algorithm(Rsa(&RSA_PSS_SHA384), &RSA_PSS_2048_8192_SHA384),
            "PS512" => Algorithm(Rsa(&RSA_PSS_SHA512), &RSA_PSS_2048_8192_SHA512),
            "ES256" => Algorithm(
                Ecdsa(&ECDSA_P256_SHA256_FIXED_SIGNING),
                &ECDSA_P256_SHA256_FIXED,
            ),
            "ES384" => Algorithm(
                Ecdsa(&ECDSA_P384_SHA384_FIXED_SIGNING),
                &ECDSA_P384_SHA384_FIXED,
            ),
            "ES512" => Algorithm(
                Ecdsa(&ECDSA_P521_SHA512_FIXED_SIGNING),
                &ECDSA_P521_SHA512_FIXED,
            ),
            "EdDSA" => Algorithm(Ed25519, &ED25519),
            _ => return Err(KeyError::Method),
        })
    }

    fn wrong_key(self, which: &'static str) -> KeyError {
        let expected = match self.0 {
            SigningKind::Rsa(_) => "an RSA key of 2048 to 8192 bits",
            SigningKind::Ecdsa(_) => "an ECDSA key on the curve of the signing method",
            SigningKind::Ed25519 => "an Ed25519 key",
        };
        unusable(which, &format!("it is not {expected}"))
    }

    /// Parses a private key. As in etcd, the format (PKCS#1, SEC1 or PKCS#8) is detected from the contents and not from the PEM
    /// label.
    fn private_key(self, file: &[u8]) -> Result<PrivateKey, KeyError> {
        let block = pem::private_key(file)
            .ok_or_else(|| unusable(PRIVATE, "failed to find any PEM private key"))?;
        if block.is_encrypted {
            return Err(unusable(PRIVATE, "it is encrypted"));
        }
        let der = block.der.unwrap_or_default();
        let key = match self.0 {
            SigningKind::Rsa(padding) => RsaKeyPair::from_pkcs8(&der)
                .or_else(|_| RsaKeyPair::from_der(&der))
                .map(|pair| PrivateKey::Rsa(pair, padding)),
            SigningKind::Ecdsa(curve) => {
                EcdsaKeyPair::from_private_key_der(curve, &der).map(PrivateKey::Ecdsa)
            }
            SigningKind::Ed25519 => {
                Ed25519KeyPair::from_pkcs8_maybe_unchecked(&der).map(PrivateKey::Ed25519)
            }
        };
        key.map_err(|_| self.wrong_key(PRIVATE))
    }

    /// The raw key from the first block that is a SubjectPublicKeyInfo, a certificate or a PKCS#1 public key.
    fn public_key(self, file: &[u8]) -> Result<Vec<u8>, KeyError> {
        let raw_key = |der: Vec<u8>| {
            let info = SubjectPublicKeyInfo::from_der(&der).map(|(_, info)| info);
            let from_certificate = || {
                X509Certificate::from_der(&der)
                    .map(|(_, parsed)| parsed.tbs_certificate.subject_pki)
            };
            match info.or_else(|_| from_certificate()) {
                Ok(info) => Some((info.raw.to_vec(), info.subject_public_key.data.to_vec())),
                Err(_) => RSAPublicKey::from_der(&der)
                    .is_ok()
                    .then(|| (der.clone(), der.clone())),
            }
        };
        let mut blocks = pem::blocks(file)
            .into_iter()
            .filter(|block| !block.label.ends_with("PRIVATE KEY"));
        let (encoded, raw) = blocks
            .find_map(|block| raw_key(block.der?))
            .ok_or_else(|| unusable(PUBLIC, "failed to find any PEM public key or certificate"))?;
        // Check the key's type and size now; otherwise every token would be rejected later.
        let has_valid_size = match (self.0, RSAPublicKey::from_der(&raw)) {
            (SigningKind::Rsa(_), Ok((_, key))) => (2048..=8192).contains(&key.key_size()),
            _ => true,
        };
        if !has_valid_size || ParsedPublicKey::new(self.1, encoded).is_err() {
            return Err(self.wrong_key(PUBLIC));
        }
        Ok(raw)
    }
}

enum PrivateKey {
    Rsa(RsaKeyPair, &'static dyn RsaEncoding),
    Ecdsa(EcdsaKeyPair),
    Ed25519(Ed25519KeyPair),
}

impl PrivateKey {
    fn public_key(&self) -> Vec<u8> {
        match self {
            PrivateKey::Rsa(pair, _) => pair.public_key().as_ref().to_vec(),
            PrivateKey::Ecdsa(pair) => pair.public_key().as_ref().to_vec(),
            PrivateKey::Ed25519(pair) => pair.public_key().as_ref().to_vec(),
        }
    }
}

struct Asymmetric {
    private: Option<PrivateKey>,
    public: ParsedPublicKey,
}

impl Asymmetric {
    fn new(algorithm: Algorithm, public: File<'_>, private: File<'_>) -> Result<Self, KeyError> {
        let private = private
            .map(|file| algorithm.private_key(&file.0))
            .transpose()?;
        let configured_key = public
            .map(|file| algorithm.public_key(&file.0))
            .transpose()?;
        let raw = verification_key(configured_key, private.as_ref().map(PrivateKey::public_key))?;
        let public =
            ParsedPublicKey::new(algorithm.1, raw).map_err(|_| algorithm.wrong_key(PUBLIC))?;
        Ok(Asymmetric { private, public })
    }
}

impl Scheme for Asymmetric {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, KeyError> {
        let random = SystemRandom::new();
        let signed = match self.private.as_ref().ok_or(KeyError::VerifyOnly)? {
            PrivateKey::Rsa(pair, padding) => {
                let mut signature = vec![0; pair.public_modulus_len()];
                pair.sign(*padding, &random, message, &mut signature)
                    .map(|()| signature)
            }
            PrivateKey::Ecdsa(pair) => pair
                .sign(&random, message)
                .map(|signature| signature.as_ref().to_vec()),
            PrivateKey::Ed25519(pair) => Ok(pair.sign(message).as_ref().to_vec()),
        };
        signed.map_err(|_| unusable(PRIVATE, "signing failed"))
    }

    fn verify(&self, message: &[u8], signature: &[u8]) -> bool {
        self.public.verify_sig(message, signature).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::{Command, Stdio};

    /// Runs openssl, so that the tests use the same key formats as operators do.
    fn openssl(arguments: &str, input: &[u8]) -> Secret<Vec<u8>> {
        use std::io::Write as _;
        let mut child = Command::new("openssl")
            .args(arguments.split(' '))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        child.stdin.take().unwrap().write_all(input).unwrap();
        let output = child.wait_with_output().unwrap();
        assert!(output.status.success(), "openssl {arguments}");
        Secret(output.stdout)
    }

    const MESSAGE: &[u8] = b"header.claims";

    fn check(method: &str, private: &Secret<Vec<u8>>, public: &Secret<Vec<u8>>) {
        let new = |public, private| Signatures::new(method, public, private);
        let own = new(None, Some(private)).unwrap();
        let signature = own.sign(MESSAGE).unwrap();
        let reader = new(Some(public), None).unwrap();
        for one in [&own, &reader, &new(Some(public), Some(private)).unwrap()] {
            assert!(one.verify(MESSAGE, &signature), "{method}");
            assert!(!one.verify(b"header.others", &signature), "{method}");
            assert!(!one.verify(MESSAGE, &signature[1..]), "{method}");
            assert!(!one.verify(MESSAGE, b""), "{method}");
        }
        assert_eq!(reader.sign(MESSAGE), Err(KeyError::VerifyOnly));
    }

    #[test]
    fn rsa_keys_work_in_every_format_and_size_that_etcd_reads() {
        let private = openssl("genrsa -traditional 2560", b"");
        let edited = |key: &Secret<Vec<u8>>, from: &str, to: &str| {
            Secret(
                String::from_utf8_lossy(&key.0)
                    .replace(from, to)
                    .into_bytes(),
            )
        };
        let pkcs1 = openssl("rsa -RSAPublicKey_out", &private.0);
        let pkix = openssl("rsa -pubout", &private.0);
        for public in [
            &pkcs1,
            &edited(&pkcs1, "RSA PUBLIC", "PUBLIC"),
            &edited(&pkix, " PUBLIC", " RSA PUBLIC"),
        ] {
            check("RS256", &private, public);
        }
        check(
            "PS256",
            &edited(&private, "RSA PRIVATE", "PRIVATE"),
            &edited(&pkix, "\n", "\r\n"),
        );

        let weak = openssl("genrsa 1024", b"");
        let weak_public = openssl("rsa -pubout", &weak.0);
        for (public, private) in [(Some(&weak_public), None), (None, Some(&weak))] {
            let error = Signatures::new("RS256", public, private)
                .unwrap_err()
                .to_string();
            assert!(error.contains("2048 to 8192 bits"), "{error}");
        }
    }

    #[test]
    fn every_method_signs_and_verifies_with_openssl_keys() {
        let rsa = openssl("genrsa -traditional 2048", b"");
        let other = openssl("genpkey -algorithm RSA -pkeyopt rsa_keygen_bits:2048", b"");
        let public = openssl("rsa -pubout", &rsa.0);
        for method in ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"] {
            check(method, &rsa, &public);
            let mismatch = Signatures::new(method, Some(&public), Some(&other));
            assert_eq!(mismatch.err(), Some(KeyError::Mismatch));
        }
        let curves = [
            ("ES256", "prime256v1"),
            ("ES384", "secp384r1"),
            ("ES512", "secp521r1"),
        ];
        for (method, curve) in curves {
            let old = openssl(&format!("ecparam -name {curve} -genkey -noout"), b"");
            let new = openssl("pkcs8 -topk8 -nocrypt", &old.0);
            let public = openssl("ec -pubout", &old.0);
            check(method, &old, &public);
            check(method, &new, &public);
            assert!(Signatures::new(method, None, Some(&rsa)).is_err());
        }
        let private = openssl("genpkey -algorithm ed25519", b"");
        let short = openssl("pkey -pubout", &private.0);
        check("EdDSA", &private, &short);
        for (method, public) in [("RS256", &short), ("PS512", &short), ("EdDSA", &public)] {
            let refused = Signatures::new(method, Some(public), None).err();
            assert!(
                matches!(refused, Some(KeyError::Unusable(PUBLIC, _))),
                "{method}: {refused:?}"
            );
        }
        for (method, length) in [("HS256", 32), ("HS384", 48), ("HS512", 64)] {
            let own = Signatures::new(method, None, Some(&rsa)).unwrap();
            let signature = own.sign(MESSAGE).unwrap();
            assert!(own.verify(MESSAGE, &signature) && signature.len() == length);
        }
    }
}
