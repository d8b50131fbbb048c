//! OAUTHBEARER: the client's message, and the validation of the signed JWT in it.
//!
//! Source: RFC 7628 (the message), RFC 7515 (the signature), RFC 7519 (claims) and KIP-768.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use serde::Deserialize;
use serde_json::{Map, Value};

use self::key::{Algorithm, Key};
use crate::SaslError;
use crate::scram::split_gs2_header;

mod key;

/// The message that a client sends.
#[must_use]
pub fn bearer_message(token: &str) -> Vec<u8> {
    extended_bearer_message(token, &[])
}

/// [`bearer_message`] with the names and values of `extensions` (KIP-342).
#[must_use]
pub fn extended_bearer_message(token: &str, extensions: &[(String, String)]) -> Vec<u8> {
    let pairs = extensions
        .iter()
        .map(|(name, value)| format!("{name}={value}\x01"));
    format!(
        "n,,\x01auth=Bearer {token}\x01{}\x01",
        String::from_iter(pairs)
    )
    .into_bytes()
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
        let (signed, signature) = token.rsplit_once('.').ok_or(TokenError::Malformed)?;
        let (header, claims) = signed.rsplit_once('.').ok_or(TokenError::Malformed)?;
        let header = json_object(header).ok_or(TokenError::Malformed)?;
        // No extension is supported. Source: RFC 7515, 4.1.11.
        if header.contains_key("crit") {
            return Err(TokenError::Malformed);
        }
        let header = Header::deserialize(header).map_err(|_| TokenError::Malformed)?;
        let mut candidates = (self.0.iter())
            .filter(|key| header.kid.is_none() || key.id == header.kid)
            .filter(|key| key.allows(header.alg))
            .peekable();
        candidates.peek().ok_or(TokenError::UnknownKey)?;
        let signature = BASE64_URL_SAFE_NO_PAD.decode(signature);
        let signature = signature.map_err(|_| TokenError::Signature)?;
        let key = candidates.find(|key| key.verifies(header.alg, signed.as_bytes(), &signature));
        let key = key.ok_or(TokenError::Signature)?;
        let claims = json_object(claims).ok_or(TokenError::Malformed)?;
        rules.check(&claims, key, now_ms)
    }
}

/// The fields of a token's header that select the key.
#[derive(Deserialize)]
struct Header {
    alg: Algorithm,
    kid: Option<String>,
}

/// Decodes the header or the claims of a token.
fn json_object(part: &str) -> Option<Map<String, Value>> {
    serde_json::from_slice(&BASE64_URL_SAFE_NO_PAD.decode(part).ok()?).ok()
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
