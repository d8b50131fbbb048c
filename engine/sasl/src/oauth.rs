//! OAUTHBEARER: the client's message, and the validation of the signed JWT in it.
//!
//! Source: RFC 7628 (the message), RFC 7519 (claims), RFC 7517 (keys) and KIP-768.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk, PublicKeyUse};
use jsonwebtoken::{Algorithm, DecodingKey, Validation};
use serde_json::{Map, Value};
use sha2::{Digest, Sha256};

use crate::SaslError;
use crate::scram::split_gs2_header;

/// The message that a client sends.
#[must_use]
pub fn bearer_message(token: &str) -> Vec<u8> {
    format!("n,,\x01auth=Bearer {token}\x01\x01").into_bytes()
}

/// Returns the authorization id and the token in `message`. Extensions (KIP-342) are ignored.
///
/// # Errors
/// [`SaslError::Malformed`].
pub fn bearer_token(message: &[u8]) -> Result<(Option<String>, &str), SaslError> {
    let parse = || {
        let (acts_as, rest) = split_gs2_header(str::from_utf8(message).ok()?)?;
        let mut pairs = rest.strip_prefix('\x01')?.split('\x01');
        let auth = pairs.find_map(|it| it.strip_prefix("auth="))?;
        let (scheme, token) = auth.split_once(' ')?;
        let is_bearer = scheme.eq_ignore_ascii_case("Bearer");
        is_bearer.then(|| (acts_as, token.trim()))
    };
    parse().ok_or(SaslError::Malformed("OAUTHBEARER message"))
}

/// Returns `password` if it has the form of a JWT: three parts, of which the first encodes a JSON
/// object. Nothing is verified.
#[must_use]
pub fn as_jwt(password: &[u8]) -> Option<&str> {
    let token = str::from_utf8(password).ok()?;
    let mut parts = token.splitn(4, '.');
    let header = BASE64_URL_SAFE_NO_PAD.decode(parts.next()?).ok()?;
    (parts.count() == 2 && matches!(header.trim_ascii(), [b'{', .., b'}'])).then_some(token)
}

/// What a token must claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenRules {
    /// `aud` must name one of these. If there are none, a token must have no `aud`.
    pub audiences: Vec<String>,
    /// The value of `iss`; `None` accepts any.
    pub issuer: Option<String>,
    /// The claim that holds the user name.
    pub user_claim: String,
    /// How far the issuer's clock may differ from the broker's.
    pub clock_skew_ms: i64,
}

/// A valid token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    /// The user name; not empty.
    pub user: String,
    /// For how long the token remains valid, including the allowed clock skew; at least 1.
    pub lifetime_ms: u64,
    /// The key that has signed it.
    pub key: TokenKey,
}

/// The key of the JWKS with which a token was verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TokenKey {
    /// A hash of the public key, which is the same on all brokers.
    pub id: u64,
    /// When the token was verified, in ms since the Unix epoch.
    pub used_ms: i64,
}

/// Why a token is rejected. The client must get another one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The token is not a JWT, is unsigned, or requires an extension.
    #[error("the token is not a signed JWT, or requires an extension")]
    Malformed,
    /// No key has the token's key id and algorithm. The JWKS may be stale.
    #[error("the JWKS has no key with the token's key id and algorithm")]
    UnknownKey,
    /// The signature is wrong.
    #[error("the token's signature is wrong")]
    Signature,
    /// `exp` is in the past.
    #[error("the token has expired")]
    Expired,
    /// `nbf` is in the future.
    #[error("the token's claim \"nbf\" is in the future")]
    NotBefore,
    /// A claim is missing or has the wrong type.
    #[error("the token's claim {0:?} is missing or invalid")]
    Claim(String),
    /// The token was issued for another service.
    #[error("the token's claim \"aud\" does not match sasl.oauthbearer.expected.audience")]
    Audience,
    /// The token has another issuer.
    #[error("the token's claim \"iss\" does not match sasl.oauthbearer.expected.issuer")]
    Issuer,
}

/// Why a JSON Web Key Set is rejected. Keep using the previous one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JwksError {
    /// The document is not a JWKS.
    #[error("it is not a JSON object with a list \"keys\"")]
    Syntax,
    /// No key can verify a token.
    #[error("it has no RSA, P-256, P-384 or Ed25519 public key for signatures")]
    NoKey,
}

/// The public keys of a token issuer. The default has none, and rejects every token.
#[derive(Default)]
pub struct Jwks(Vec<Key>);

struct Key {
    id: Option<String>,
    /// [`TokenKey::id`]. An issuer may reuse `id` for another key.
    hash: u64,
    algorithms: Vec<Algorithm>,
    key: DecodingKey,
}

impl Jwks {
    /// Parses a JSON Web Key Set. Skips keys for encryption, symmetric keys and unknown types.
    ///
    /// # Errors
    /// [`JwksError`].
    pub fn parse(json: &[u8]) -> Result<Self, JwksError> {
        let document: Value = serde_json::from_slice(json).map_err(|_| JwksError::Syntax)?;
        let keys = document["keys"].as_array().ok_or(JwksError::Syntax)?;
        let keys: Vec<Key> = keys.iter().filter_map(Key::parse).collect();
        if keys.is_empty() {
            Err(JwksError::NoKey)
        } else {
            Ok(Self(keys))
        }
    }

    /// The number of keys.
    #[must_use]
    pub fn key_count(&self) -> usize {
        self.0.len()
    }

    /// The [`TokenKey::id`] of each key.
    pub fn key_ids(&self) -> impl Iterator<Item = u64> {
        self.0.iter().map(|key| key.hash)
    }

    /// Whether a key has this [`TokenKey::id`].
    #[must_use]
    pub fn has_key(&self, id: u64) -> bool {
        self.key_ids().any(|it| it == id)
    }

    /// Checks the signature and the claims of `token`. `now_ms` is the time since the Unix epoch.
    ///
    /// # Errors
    /// [`TokenError`].
    pub fn verify(
        &self,
        token: &str,
        rules: &TokenRules,
        now_ms: i64,
    ) -> Result<Token, TokenError> {
        let header = jsonwebtoken::decode_header(token).map_err(|_| TokenError::Malformed)?;
        if has_critical_extension(token) {
            return Err(TokenError::Malformed);
        }
        // The library checks the signature only: for the claims it would read the system clock.
        let mut validation = Validation::new(header.alg);
        validation.required_spec_claims.clear();
        (validation.validate_exp, validation.validate_aud) = (false, false);
        let is_named = |key: &Key| header.kid.is_none() || key.id == header.kid;
        let mut error = TokenError::UnknownKey;
        for key in &self.0 {
            if is_named(key) && key.algorithms.contains(&header.alg) {
                match jsonwebtoken::decode(token, &key.key, &validation) {
                    Ok(decoded) => return rules.check(&decoded.claims, key, now_ms),
                    Err(_) => error = TokenError::Signature,
                }
            }
        }
        Err(error)
    }
}

/// Whether the header requires an extension; none is supported. Source: RFC 7515, 4.1.11.
fn has_critical_extension(token: &str) -> bool {
    let header = token
        .split('.')
        .next()
        .and_then(|it| BASE64_URL_SAFE_NO_PAD.decode(it).ok());
    let header: Option<Value> = header.and_then(|it| serde_json::from_slice(&it).ok());
    header.is_some_and(|it| it.get("crit").is_some())
}

impl Key {
    fn parse(json: &Value) -> Option<Self> {
        use Algorithm::{ES256, ES384, EdDSA, PS256, PS384, PS512, RS256, RS384, RS512};
        let jwk: Jwk = serde_json::from_value(json.clone()).ok()?;
        let mut algorithms = match &jwk.algorithm {
            AlgorithmParameters::RSA(_) => vec![RS256, RS384, RS512, PS256, PS384, PS512],
            AlgorithmParameters::EllipticCurve(it) if it.curve == EllipticCurve::P256 => {
                vec![ES256]
            }
            AlgorithmParameters::EllipticCurve(it) if it.curve == EllipticCurve::P384 => {
                vec![ES384]
            }
            AlgorithmParameters::OctetKeyPair(_) => vec![EdDSA],
            // A JWKS is public, so anyone could sign with a symmetric key in it.
            _ => return None,
        };
        if let Some(only) = json["alg"].as_str() {
            algorithms.retain(|it| only.parse().ok() == Some(*it));
        }
        let is_for_signatures = matches!(
            jwk.common.public_key_use,
            None | Some(PublicKeyUse::Signature)
        );
        let key = DecodingKey::from_jwk(&jwk).ok()?;
        let public = ["n", "e", "x", "y"].map(|name| json[name].as_str().unwrap_or_default());
        let digest = Sha256::digest(public.join("."));
        (is_for_signatures && !algorithms.is_empty()).then_some(Self {
            id: jwk.common.key_id,
            hash: u64::from_be_bytes(*digest.first_chunk()?),
            algorithms,
            key,
        })
    }
}

impl TokenRules {
    fn check(
        &self,
        claims: &Map<String, Value>,
        key: &Key,
        now_ms: i64,
    ) -> Result<Token, TokenError> {
        let invalid = |name: &str| TokenError::Claim(name.to_owned());
        let time_ms = |name: &str| {
            let seconds = claims.get(name).and_then(Value::as_f64);
            let seconds = seconds.ok_or_else(|| invalid(name));
            seconds.map(|it| (it as i64).saturating_mul(1_000))
        };
        let end_ms = time_ms("exp")?.saturating_add(self.clock_skew_ms);
        if end_ms <= now_ms {
            return Err(TokenError::Expired);
        }
        if claims.contains_key("nbf") && time_ms("nbf")? > now_ms + self.clock_skew_ms {
            return Err(TokenError::NotBefore);
        }
        let is_expected = |it: &Value| self.audiences.iter().any(|audience| it == audience);
        let has_audience = match claims.get("aud") {
            None => self.audiences.is_empty(),
            Some(Value::Array(all)) => all.iter().any(is_expected),
            Some(one) => is_expected(one),
        };
        if !has_audience {
            return Err(TokenError::Audience);
        }
        let text = |name: &str| claims.get(name).and_then(Value::as_str);
        if self.issuer.is_some() && text("iss") != self.issuer.as_deref() {
            return Err(TokenError::Issuer);
        }
        let user = text(&self.user_claim).filter(|it| !it.trim().is_empty());
        Ok(Token {
            user: user.ok_or_else(|| invalid(&self.user_claim))?.to_owned(),
            lifetime_ms: end_ms.abs_diff(now_ms),
            key: TokenKey {
                id: key.hash,
                used_ms: now_ms,
            },
        })
    }
}

#[cfg(test)]
mod tests;
