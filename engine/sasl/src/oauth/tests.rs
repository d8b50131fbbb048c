//! Valid, forged and expired tokens.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use ring::hmac;
use ring::signature::Ed25519KeyPair;
use serde_json::json;

use super::*;

/// The public key of the private key that consists of 32 bytes of value 1.
const PUBLIC_KEY: &str = "iojj3XQJ8ZX9UtstPLpdcspnCb8dlBIb83SIAbQPb1w";

const NOW_MS: i64 = 1_000_000;

fn signed<S: AsRef<[u8]>>(header: &Value, claims: &Value, sign: impl Fn(&[u8]) -> S) -> String {
    let message = [header, claims].map(|it| BASE64.encode(it.to_string()));
    let message = message.join(".");
    format!("{message}.{}", BASE64.encode(sign(message.as_bytes())))
}

/// A token of the private key that consists of 32 bytes of value `seed`.
fn ed25519(id: &str, seed: u8, claims: &Value) -> String {
    let key = Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap();
    signed(&json!({"alg": "EdDSA", "kid": id}), claims, |it| {
        key.sign(it)
    })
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
    let token = ed25519("ed", 1, &claims());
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
        let token = ed25519("ed", 1, &claims);
        assert_eq!(verify(&token), Err(error), "{claims}");
    }
}

#[test]
fn forged_tokens_are_rejected() {
    let payload = BASE64.encode(claims().to_string());
    let unsigned = |header: &str| format!("{}.{payload}.", BASE64.encode(header));
    let hmac = |id, secret: &[u8]| {
        let key = hmac::Key::new(hmac::HMAC_SHA256, secret);
        let header = json!({"alg": "HS256", "kid": id});
        signed(&header, &claims(), |it| hmac::sign(&key, it))
    };
    let ed25519 = |id, seed| ed25519(id, seed, &claims());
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

/// A key of each type, and a token for each algorithm. OpenSSL has signed them.
const SAMPLES: &str = include_str!("samples.json");

fn verify_sample(keys: &Value, token: &str) -> Result<String, TokenError> {
    let rules = TokenRules {
        audiences: Vec::new(),
        issuer: None,
        user_claim: "sub".to_owned(),
        clock_skew_ms: 0,
    };
    let jwks = Jwks::parse(keys.to_string().as_bytes()).unwrap();
    Ok(jwks.verify(token, &rules, NOW_MS)?.user)
}

#[test]
fn each_algorithm_verifies_its_own_signature_and_no_other() {
    let samples: Value = serde_json::from_str(SAMPLES).unwrap();
    let tokens = samples["tokens"].as_object().unwrap();
    assert_eq!(tokens.len(), 9);
    let parts = |token: &Value| {
        let (message, signature) = token.as_str().unwrap().rsplit_once('.').unwrap();
        (message.to_owned(), signature.to_owned())
    };
    for (algorithm, token) in tokens {
        for (other, other_token) in tokens {
            let token = format!("{}.{}", parts(token).0, parts(other_token).1);
            let expected = (algorithm == other).then(|| "ann".to_owned());
            let got = verify_sample(&samples, &token);
            assert_eq!(
                got,
                expected.ok_or(TokenError::Signature),
                "{algorithm}, {other}"
            );
        }
    }
}

#[test]
fn a_key_verifies_only_for_its_use_and_algorithm() {
    for (name, value, expected) in [
        ("use", "sig", Ok("ann".to_owned())),
        ("alg", "RS256", Ok("ann".to_owned())),
        ("use", "enc", Err(TokenError::UnknownKey)),
        ("alg", "PS256", Err(TokenError::UnknownKey)),
        ("alg", "RSA-OAEP", Err(TokenError::UnknownKey)),
    ] {
        let mut samples: Value = serde_json::from_str(SAMPLES).unwrap();
        samples["keys"][0][name] = json!(value);
        let token = samples["tokens"]["RS256"].as_str().unwrap();
        assert_eq!(verify_sample(&samples, token), expected, "{name}: {value}");
    }
}

#[test]
fn a_key_may_have_a_leading_zero_byte_and_padding() {
    let mut samples: Value = serde_json::from_str(SAMPLES).unwrap();
    for key in samples["keys"].as_array_mut().unwrap() {
        let zeros = vec![0; usize::from(key["kty"] != "OKP")];
        for name in ["n", "e", "x", "y"] {
            if let Some(text) = key[name].as_str() {
                let bytes = [zeros.clone(), BASE64.decode(text).unwrap()].concat();
                key[name] = json!(base64::prelude::BASE64_STANDARD.encode(bytes));
            }
        }
    }
    for (algorithm, token) in samples["tokens"].as_object().unwrap() {
        let user = verify_sample(&samples, token.as_str().unwrap());
        assert_eq!(user.as_deref(), Ok("ann"), "{algorithm}");
    }
}
