//! One public key of a JWKS, and the signatures that it verifies.
//!
//! Source: RFC 7517 (keys), RFC 7518 (RSA and ECDSA) and RFC 8037 (EdDSA).

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey};
use serde::Deserialize;
use serde_json::Value;
use sha2::{Digest, Sha256};

/// A public key for signatures.
pub(super) struct Key {
    /// The key id, `kid`.
    pub(super) id: Option<String>,
    /// [`super::TokenKey::id`]. An issuer may reuse `id` for another key.
    pub(super) hash: u64,
    /// Not empty.
    algorithms: Vec<Algorithm>,
    public: PublicKey,
}

/// The values of `alg`. No key allows those with a shared secret: a JWKS is public, so anyone could
/// sign with a symmetric key in it.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
pub(super) enum Algorithm {
    RS256,
    RS384,
    RS512,
    PS256,
    PS384,
    PS512,
    ES256,
    ES384,
    EdDSA,
    HS256,
    HS384,
    HS512,
}

enum PublicKey {
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    Curve(UnparsedPublicKey<Vec<u8>>),
}

impl Key {
    /// `None` for a key for encryption, a symmetric key, an unknown type and invalid fields.
    pub(super) fn parse(json: &Value) -> Option<Self> {
        let (public, mut algorithms) = PublicKey::parse(json)?;
        if let Some(only) = Option::<Algorithm>::deserialize(&json["alg"]).ok()? {
            algorithms.retain(|algorithm| *algorithm == only);
        }
        let is_for_signatures = json["use"].is_null() || json["use"] == "sig";
        let fields = ["n", "e", "x", "y"].map(|name| json[name].as_str().unwrap_or_default());
        let digest = Sha256::digest(fields.join("."));
        (is_for_signatures && !algorithms.is_empty()).then_some(Self {
            id: Option::deserialize(&json["kid"]).ok()?,
            hash: u64::from_be_bytes(*digest.first_chunk()?),
            algorithms,
            public,
        })
    }

    /// Whether a token that this key has signed may name `algorithm`.
    pub(super) fn allows(&self, algorithm: Algorithm) -> bool {
        self.algorithms.contains(&algorithm)
    }

    /// Whether `signature` is this key's signature of `message`. The key must allow `algorithm`.
    pub(super) fn verifies(&self, algorithm: Algorithm, message: &[u8], signature: &[u8]) -> bool {
        assert!(self.allows(algorithm), "the caller selects the key");
        match &self.public {
            PublicKey::Curve(key) => key.verify(message, signature).is_ok(),
            PublicKey::Rsa(key) => (RSA.iter())
                .filter(|(name, _)| *name == algorithm)
                .any(|(_, parameters)| key.verify(parameters, message, signature).is_ok()),
        }
    }
}

static RSA: [(Algorithm, &signature::RsaParameters); 6] = [
    (Algorithm::RS256, &signature::RSA_PKCS1_2048_8192_SHA256),
    (Algorithm::RS384, &signature::RSA_PKCS1_2048_8192_SHA384),
    (Algorithm::RS512, &signature::RSA_PKCS1_2048_8192_SHA512),
    (Algorithm::PS256, &signature::RSA_PSS_2048_8192_SHA256),
    (Algorithm::PS384, &signature::RSA_PSS_2048_8192_SHA384),
    (Algorithm::PS512, &signature::RSA_PSS_2048_8192_SHA512),
];

impl PublicKey {
    /// The key, and the algorithms of its type.
    fn parse(json: &Value) -> Option<(Self, Vec<Algorithm>)> {
        // Issuers also use padding and the standard alphabet, which Kafka accepts.
        let bytes = |name: &str| {
            let text = json[name].as_str()?.trim_end_matches('=');
            (BASE64_URL_SAFE_NO_PAD.decode(text.replace('+', "-").replace('/', "_"))).ok()
        };
        // Java's BigInteger adds a leading zero byte, and omits those of a small number.
        let integer = |name: &str| {
            let significant = bytes(name)?.into_iter().skip_while(|byte| *byte == 0);
            Some(Vec::from_iter(significant))
        };
        // The uncompressed form of SEC 1, 2.3.3, with coordinates of `len` bytes.
        let point = |len: usize| {
            let mut point = vec![4];
            for coordinate in [integer("x")?, integer("y")?] {
                point.extend(std::iter::repeat_n(0, len.checked_sub(coordinate.len())?));
                point.extend(coordinate);
            }
            Some(point)
        };
        let curve = |name, verifier: &'static dyn signature::VerificationAlgorithm, key| {
            Some((
                Self::Curve(UnparsedPublicKey::new(verifier, key)),
                vec![name],
            ))
        };
        match (json["kty"].as_str()?, json["crv"].as_str()) {
            ("RSA", _) => {
                let key = RsaPublicKeyComponents {
                    n: integer("n")?,
                    e: integer("e")?,
                };
                Some((Self::Rsa(key), RSA.map(|(name, _)| name).into()))
            }
            ("EC", Some("P-256")) => curve(
                Algorithm::ES256,
                &signature::ECDSA_P256_SHA256_FIXED,
                point(32)?,
            ),
            ("EC", Some("P-384")) => curve(
                Algorithm::ES384,
                &signature::ECDSA_P384_SHA384_FIXED,
                point(48)?,
            ),
            ("OKP", Some("Ed25519")) => curve(Algorithm::EdDSA, &signature::ED25519, bytes("x")?),
            _ => None,
        }
    }
}
