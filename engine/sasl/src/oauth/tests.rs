//! Valid, forged and expired tokens.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use jsonwebtoken::{EncodingKey, Header};
use serde_json::json;

use super::*;

/// The public key of the private key that consists of 32 bytes of value 1.
const PUBLIC_KEY: &str = "iojj3XQJ8ZX9UtstPLpdcspnCb8dlBIb83SIAbQPb1w";

const NOW_MS: i64 = 1_000_000;

/// The Ed25519 key that consists of 32 bytes of value `seed`, in PKCS #8 form.
fn private_key(seed: u8) -> EncodingKey {
    let prefix = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
    EncodingKey::from_ed_der(&[&prefix[..], &[seed; 32]].concat())
}

fn signed(algorithm: Algorithm, id: &str, key: &EncodingKey, claims: &Value) -> String {
    let mut header = Header::new(algorithm);
    header.kid = Some(id.to_owned());
    jsonwebtoken::encode(&header, claims, key).unwrap()
}

fn claims() -> Value {
    json!({"sub": "ann", "exp": 1_060, "aud": ["other", "kafka"], "iss": "idp"})
}

fn verify(token: &str) -> Result<Token, TokenError> {
    let keys = json!({"keys": [
        {"kty": "OKP", "crv": "Ed25519", "kid": "ed", "x": PUBLIC_KEY},
        {"kty": "oct", "kid": "shared", "k": BASE64.encode("secret")},
        {"kty": "future"},
    ]});
    let rules = TokenRules {
        audiences: vec!["kafka".to_owned()],
        issuer: Some("idp".to_owned()),
        user_claim: "sub".to_owned(),
        clock_skew_ms: 30_000,
    };
    let jwks = Jwks::parse(keys.to_string().as_bytes()).unwrap();
    jwks.verify(token, &rules, NOW_MS)
}

#[test]
fn a_valid_token_names_its_user_until_it_expires() {
    let token = signed(Algorithm::EdDSA, "ed", &private_key(1), &claims());
    let message = bearer_message(&token);
    let token = verify(bearer_token(&message).unwrap().1).unwrap();
    assert_eq!((&*token.user, token.lifetime_ms), ("ann", 90_000));
}

#[test]
fn each_claim_is_checked() {
    let invalid = |name: &str| TokenError::Claim(name.to_owned());
    for (name, value, error) in [
        ("exp", json!(970), TokenError::Expired),
        ("exp", json!(-1e300), TokenError::Expired),
        ("exp", json!("2000"), invalid("exp")),
        ("exp", Value::Null, invalid("exp")),
        ("nbf", json!(1_031), TokenError::NotBefore),
        ("nbf", json!("1031"), invalid("nbf")),
        ("aud", json!("other"), TokenError::Audience),
        ("aud", json!([]), TokenError::Audience),
        ("iss", json!("other"), TokenError::Issuer),
        ("sub", json!(""), invalid("sub")),
    ] {
        let mut claims = claims();
        claims[name] = value;
        let token = signed(Algorithm::EdDSA, "ed", &private_key(1), &claims);
        assert_eq!(verify(&token), Err(error), "{claims}");
    }
}

#[test]
fn forged_tokens_are_rejected() {
    let payload = BASE64.encode(claims().to_string());
    let unsigned = |header: &str| format!("{}.{payload}.", BASE64.encode(header));
    let hmac = |id, secret: &[u8]| {
        signed(
            Algorithm::HS256,
            id,
            &EncodingKey::from_secret(secret),
            &claims(),
        )
    };
    let ed25519 = |id, seed| signed(Algorithm::EdDSA, id, &private_key(seed), &claims());
    for (token, error) in [
        (unsigned(r#"{"alg":"none"}"#), TokenError::Malformed),
        (
            unsigned(r#"{"alg":"EdDSA","crit":["x"]}"#),
            TokenError::Malformed,
        ),
        (unsigned(r#"{"alg":"EdDSA"}"#), TokenError::Signature),
        (
            hmac("ed", &BASE64.decode(PUBLIC_KEY).unwrap()),
            TokenError::UnknownKey,
        ),
        (hmac("shared", b"secret"), TokenError::UnknownKey),
        (ed25519("ed", 2), TokenError::Signature),
        (ed25519("new", 1), TokenError::UnknownKey),
    ] {
        assert_eq!(verify(&token), Err(error), "{token}");
    }
}
