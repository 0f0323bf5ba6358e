//! Public signing keys in JSON (RFC 7517), and their signature algorithms (RFC 7518, RFC 8037).

use aws_lc_rs::signature::{self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use serde_json::Value;
use std::sync::Arc;

/// The beginnings of the names of encryption algorithms.
const ENCRYPTION: [&str; 3] = ["RSA-OAEP", "RSA1_5", "ECDH"];

#[derive(Clone, Copy)]
pub(super) enum Algorithm {
    Rsa(&'static RsaParameters),
    /// With the name of its curve.
    Curve(&'static str, &'static dyn VerificationAlgorithm),
}

impl Algorithm {
    /// Looks up the value of `alg`. Knows only asymmetric algorithms.
    pub fn from_name(name: &str) -> Option<Self> {
        Some(match name {
            "RS256" => Self::Rsa(&signature::RSA_PKCS1_2048_8192_SHA256),
            "RS384" => Self::Rsa(&signature::RSA_PKCS1_2048_8192_SHA384),
            "RS512" => Self::Rsa(&signature::RSA_PKCS1_2048_8192_SHA512),
            "PS256" => Self::Rsa(&signature::RSA_PSS_2048_8192_SHA256),
            "PS384" => Self::Rsa(&signature::RSA_PSS_2048_8192_SHA384),
            "PS512" => Self::Rsa(&signature::RSA_PSS_2048_8192_SHA512),
            "ES256" => Self::Curve("P-256", &signature::ECDSA_P256_SHA256_FIXED),
            "ES384" => Self::Curve("P-384", &signature::ECDSA_P384_SHA384_FIXED),
            "ES512" => Self::Curve("P-521", &signature::ECDSA_P521_SHA512_FIXED),
            "EdDSA" => Self::Curve("Ed25519", &signature::ED25519),
            _ => return None,
        })
    }
}

enum PublicKey {
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    Point { curve: String, bytes: Vec<u8> },
}

pub(super) struct SigningKey {
    pub id: Option<String>,
    /// The only algorithm that the key may be used with.
    algorithm: Option<String>,
    key: PublicKey,
}

impl SigningKey {
    /// Reads one key. `None` for keys that are symmetric, meant for encryption or of an unknown
    /// type.
    fn parse(jwk: &Value) -> Option<Self> {
        let text = |name: &str| jwk[name].as_str();
        let may_verify = jwk["key_ops"].as_array().is_none_or(|operations| operations.contains(&"verify".into()));
        let encrypts = text("alg").is_some_and(|name| ENCRYPTION.iter().any(|start| name.starts_with(start)));
        if !may_verify || encrypts || text("use").is_some_and(|usage| usage != "sig") {
            return None;
        }
        let point = |bytes: Vec<u8>| Some(PublicKey::Point { curve: text("crv")?.to_owned(), bytes });
        // SEC 1 encodes an uncompressed point as the byte 4, followed by both coordinates.
        let uncompressed =
            |width: usize| point([vec![4], coordinate(text("x")?, width)?, coordinate(text("y")?, width)?].concat());
        let key = match (text("kty")?, text("crv")) {
            ("RSA", _) => PublicKey::Rsa(RsaPublicKeyComponents { n: integer(text("n")?)?, e: integer(text("e")?)? }),
            ("EC", Some("P-256")) => uncompressed(32)?,
            ("EC", Some("P-384")) => uncompressed(48)?,
            ("EC", Some("P-521")) => uncompressed(66)?,
            ("OKP", Some("Ed25519")) => point(bytes(text("x")?)?)?,
            _ => return None,
        };
        // Kafka also uses a key whose `alg` is not a registered name, such as `RSA`.
        let algorithm = text("alg").filter(|name| Algorithm::from_name(name).is_some());
        Some(Self { id: text("kid").map(str::to_owned), algorithm: algorithm.map(str::to_owned), key })
    }

    pub fn supports(&self, algorithm: &str) -> bool {
        let has_right_type = match (&self.key, Algorithm::from_name(algorithm)) {
            (PublicKey::Rsa(_), Some(Algorithm::Rsa(_))) => true,
            (PublicKey::Point { curve, .. }, Some(Algorithm::Curve(needed, _))) => curve == needed,
            _ => false,
        };
        has_right_type && self.algorithm.as_deref().is_none_or(|only| only == algorithm)
    }

    /// Verifies a signature. The caller has checked that the key [supports](Self::supports) the
    /// algorithm.
    pub fn has_signed(&self, algorithm: Algorithm, message: &[u8], signature: &[u8]) -> bool {
        match (&self.key, algorithm) {
            (PublicKey::Rsa(key), Algorithm::Rsa(parameters)) => key.verify(parameters, message, signature).is_ok(),
            (PublicKey::Point { bytes, .. }, Algorithm::Curve(_, algorithm)) => {
                UnparsedPublicKey::new(algorithm, bytes).verify(message, signature).is_ok()
            }
            _ => false,
        }
    }
}

/// The usable keys of a key set. `None` if the document is not one.
pub(super) fn parse_set(document: &Value) -> Option<Vec<Arc<SigningKey>>> {
    Some(document["keys"].as_array()?.iter().filter_map(SigningKey::parse).map(Arc::new).collect())
}

/// Decodes base64. As Kafka does, accepts both alphabets, padding and line breaks.
fn bytes(text: &str) -> Option<Vec<u8>> {
    let url_safe = text.replace('+', "-").replace('/', "_").replace(char::is_whitespace, "");
    BASE64_URL_SAFE_NO_PAD.decode(url_safe.trim_end_matches('=')).ok()
}

/// Decodes an integer, without leading zeros, such as the sign byte that Java's `BigInteger` adds.
fn integer(text: &str) -> Option<Vec<u8>> {
    Some(bytes(text)?.into_iter().skip_while(|byte| *byte == 0).collect())
}

/// An integer of exactly `width` bytes.
fn coordinate(text: &str, width: usize) -> Option<Vec<u8>> {
    let digits = integer(text)?;
    Some([vec![0; width.checked_sub(digits.len())?], digits].concat())
}
