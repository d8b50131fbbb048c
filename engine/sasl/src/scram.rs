//! Both sides of a SCRAM exchange, without channel binding. Source: RFC 5802, section 7.
//!
//! ```text
//!  client-first   n,,n=USER,r=CLIENT_NONCE
//!  server-first   r=CLIENT_NONCE+SERVER_NONCE,s=SALT,i=ITERATIONS
//!  client-final   c=biws,r=CLIENT_NONCE+SERVER_NONCE,p=PROOF
//!  server-final   v=SIGNATURE
//! ```

use base64::prelude::{BASE64_STANDARD as BASE64, Engine};
use subtle::ConstantTimeEq;

use crate::credential::check_parameters;
use crate::{Credential, SaslError, ScramHash};

/// A client's first message.
#[derive(Debug)]
pub struct ClientFirst<'a> {
    /// The user name, unescaped and not empty.
    pub user: String,
    header: &'a str,
    bare: &'a str,
    nonce: &'a str,
}

impl<'a> ClientFirst<'a> {
    /// Parses `message`.
    ///
    /// # Errors
    /// [`SaslError`].
    pub fn parse(message: &'a [u8]) -> Result<Self, SaslError> {
        const MALFORMED: SaslError = SaslError::Malformed("SCRAM client-first message");
        let message = str::from_utf8(message).map_err(|_| MALFORMED)?;
        let (acts_as, bare) = split_gs2_header(message).ok_or(MALFORMED)?;
        let mut attributes = bare.split(',');
        let user = attribute(&mut attributes, "n=").and_then(unescape);
        let user = user.ok_or(MALFORMED)?;
        let nonce = attribute(&mut attributes, "r=").ok_or(MALFORMED)?;
        if attributes.any(|it| it == "tokenauth=true") {
            return Err(SaslError::Unsupported("delegation tokens"));
        }
        if acts_as.is_some_and(|it| it != user) {
            return Err(SaslError::AuthorizationId);
        }
        let header = &message[..message.len() - bare.len()];
        Ok(Self {
            user,
            header,
            bare,
            nonce,
        })
    }

    /// Returns the server-first message, and the state that checks the client's next message.
    /// `random` becomes the server's nonce.
    #[must_use]
    pub fn challenge(&self, credential: Credential, random: [u8; 24]) -> (ScramServer, Vec<u8>) {
        let nonce = format!("{}{}", self.nonce, BASE64.encode(random));
        let (salt, iterations) = (BASE64.encode(&credential.salt), credential.iterations);
        let challenge = format!("r={nonce},s={salt},i={iterations}");
        let server = ScramServer {
            credential,
            binding: BASE64.encode(self.header),
            transcript: format!("{},{challenge}", self.bare),
            nonce,
        };
        (server, challenge.into_bytes())
    }
}

/// A server that waits for the client-final message.
#[derive(Debug)]
pub struct ScramServer {
    credential: Credential,
    binding: String,
    transcript: String,
    nonce: String,
}

impl ScramServer {
    /// The credential against which the proof is checked.
    #[must_use]
    pub fn credential(&self) -> &Credential {
        &self.credential
    }

    /// Checks the client-final message and returns the server-final message.
    ///
    /// # Errors
    /// [`SaslError`].
    pub fn finish(self, message: &[u8]) -> Result<Vec<u8>, SaslError> {
        const MALFORMED: SaslError = SaslError::Malformed("SCRAM client-final message");
        let message = str::from_utf8(message).map_err(|_| MALFORMED)?;
        let (unproven, proof) = message.rsplit_once(",p=").ok_or(MALFORMED)?;
        let proof = BASE64.decode(proof).map_err(|_| MALFORMED)?;
        let (mut attributes, hash) = (unproven.split(','), self.credential.hash);
        let binding = attribute(&mut attributes, "c=");
        if binding != Some(&self.binding) || proof.len() != hash.output_len() {
            return Err(MALFORMED);
        }
        // Older versions of librdkafka repeat their own nonce in front. The proof covers it.
        if !attribute(&mut attributes, "r=").is_some_and(|it| it.ends_with(&self.nonce)) {
            return Err(SaslError::Nonce);
        }
        let transcript = format!("{},{unproven}", self.transcript).into_bytes();
        let signature = hash.hmac(&self.credential.stored_key, &transcript);
        if !self.credential.has_client_key(&xor(&proof, &signature)) {
            return Err(SaslError::WrongPassword);
        }
        Ok(server_final(&self.credential, &transcript))
    }
}

/// A client that waits for the server-first message.
#[derive(Debug)]
pub struct ScramClient {
    hash: ScramHash,
    bare: String,
    nonce: String,
}

impl ScramClient {
    /// Starts an exchange and returns the client-first message. `random` becomes the nonce.
    #[must_use]
    pub fn start(hash: ScramHash, user: &str, random: [u8; 24]) -> (Self, Vec<u8>) {
        let nonce = BASE64.encode(random);
        let user = user.replace('=', "=3D").replace(',', "=2C");
        let bare = format!("n={user},r={nonce}");
        let message = format!("n,,{bare}").into_bytes();
        (Self { hash, bare, nonce }, message)
    }

    /// Returns the client-final message for the server-first message `challenge`, and what the
    /// server must respond. Takes milliseconds.
    ///
    /// # Errors
    /// [`SaslError`]; also if the server asks for an iteration count that Kafka does not allow.
    pub fn respond(
        self,
        challenge: &[u8],
        password: &[u8],
    ) -> Result<(ServerSignature, Vec<u8>), SaslError> {
        const MALFORMED: SaslError = SaslError::Malformed("SCRAM server-first message");
        let challenge = str::from_utf8(challenge).map_err(|_| MALFORMED)?;
        let mut attributes = challenge.split(',');
        let nonce = attribute(&mut attributes, "r=").ok_or(MALFORMED)?;
        let salt = attribute(&mut attributes, "s=").and_then(|it| BASE64.decode(it).ok());
        let iterations = attribute(&mut attributes, "i=").and_then(|it| it.parse().ok());
        let (salt, iterations) = salt.zip(iterations).ok_or(MALFORMED)?;
        check_parameters(&salt, iterations).map_err(|_| MALFORMED)?;
        if !nonce.starts_with(&self.nonce) {
            return Err(SaslError::Nonce);
        }
        let hash = self.hash;
        let salted = hash.salted_password(password, &salt, iterations);
        let credential = Credential::from_salted_password(hash, &salted, &salt, iterations);
        let credential = credential.expect("the parameters are checked");
        let unproven = format!("c=biws,r={nonce}");
        let transcript = format!("{},{challenge},{unproven}", self.bare).into_bytes();
        let signature = hash.hmac(&credential.stored_key, &transcript);
        let proof = BASE64.encode(xor(&hash.hmac(&salted, b"Client Key"), &signature));
        let expected = ServerSignature(server_final(&credential, &transcript));
        Ok((expected, format!("{unproven},p={proof}").into_bytes()))
    }
}

/// The server-final message that a client expects.
#[derive(Debug)]
pub struct ServerSignature(Vec<u8>);

impl ServerSignature {
    /// Checks the server-final message.
    ///
    /// # Errors
    /// [`SaslError::ServerSignature`].
    pub fn verify(&self, message: &[u8]) -> Result<(), SaslError> {
        let verifier = message.split(|it| *it == b',').next().unwrap_or_default();
        let is_valid: bool = verifier.ct_eq(&self.0).into();
        is_valid.then_some(()).ok_or(SaslError::ServerSignature)
    }
}

/// Splits `message` into the authorization id and the text after the GS2 header. `None` if the
/// header is malformed or requires channel binding. Source: RFC 5801, section 4.
pub(crate) fn split_gs2_header(message: &str) -> Option<(Option<String>, &str)> {
    let rest = message.strip_prefix(['n', 'y'])?.strip_prefix(',')?;
    match rest.split_once(',')? {
        ("", rest) => Some((None, rest)),
        (acts_as, rest) => Some((Some(unescape(acts_as.strip_prefix("a=")?)?), rest)),
    }
}

fn server_final(credential: &Credential, transcript: &[u8]) -> Vec<u8> {
    let signature = credential.hash.hmac(&credential.server_key, transcript);
    format!("v={}", BASE64.encode(signature)).into_bytes()
}

/// The value of the next attribute, if it starts with `key` and is not empty.
fn attribute<'a>(attributes: &mut impl Iterator<Item = &'a str>, key: &str) -> Option<&'a str> {
    let value = attributes.next()?.strip_prefix(key)?;
    (!value.is_empty()).then_some(value)
}

fn unescape(name: &str) -> Option<String> {
    let is_escape = |rest: &str| rest.starts_with("2C") || rest.starts_with("3D");
    let is_valid = name.split('=').skip(1).all(is_escape);
    is_valid.then(|| name.replace("=2C", ",").replace("=3D", "="))
}

fn xor(left: &[u8], right: &[u8]) -> Vec<u8> {
    left.iter().zip(right).map(|(a, b)| a ^ b).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn credential(hash: ScramHash) -> Credential {
        Credential::from_password(hash, b"pencil", b"salt", 4_096).unwrap()
    }

    /// Runs an exchange up to the client-final message.
    fn exchange(
        hash: ScramHash,
        password: &str,
        nonce: u8,
    ) -> (ScramServer, ServerSignature, Vec<u8>) {
        let (client, first) = ScramClient::start(hash, "a=2C,b", [1; 24]);
        let first = ClientFirst::parse(&first).unwrap();
        assert_eq!(first.user, "a=2C,b");
        let (server, challenge) = first.challenge(credential(hash), [nonce; 24]);
        let (signature, last) = client.respond(&challenge, password.as_bytes()).unwrap();
        (server, signature, last)
    }

    #[test]
    fn the_client_computes_the_example_of_rfc_7677() {
        let client = ScramClient {
            hash: ScramHash::Sha256,
            bare: "n=user,r=rOprNGfwEbeRWgbNEkqO".to_owned(),
            nonce: "rOprNGfwEbeRWgbNEkqO".to_owned(),
        };
        let challenge =
            b"r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
        let (signature, last) = client.respond(challenge, b"pencil").unwrap();
        assert!(last.ends_with(b",p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="));
        let verifier = b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";
        assert_eq!(signature.verify(verifier), Ok(()));
        assert!(signature.verify(b"v=").is_err());
    }

    #[test]
    fn only_the_right_password_completes_an_exchange() {
        for hash in ScramHash::ALL {
            let (server, signature, last) = exchange(hash, "pencil", 2);
            assert_eq!(signature.verify(&server.finish(&last).unwrap()), Ok(()));
            let (server, _, last) = exchange(hash, "pen", 2);
            assert_eq!(server.finish(&last), Err(SaslError::WrongPassword));
        }
    }

    #[test]
    fn a_replayed_or_altered_proof_is_rejected() {
        let (old, _, recorded) = exchange(ScramHash::Sha256, "pencil", 2);
        let (server, ..) = exchange(ScramHash::Sha256, "pencil", 3);
        let grafted = String::from_utf8(recorded.clone()).unwrap();
        let grafted = grafted.replace(&old.nonce, &server.nonce);
        let copy = |it: &ScramServer| ScramServer {
            credential: it.credential.clone(),
            binding: it.binding.clone(),
            transcript: it.transcript.clone(),
            nonce: it.nonce.clone(),
        };
        assert_eq!(copy(&server).finish(&recorded), Err(SaslError::Nonce));
        assert_eq!(
            server.finish(grafted.as_bytes()),
            Err(SaslError::WrongPassword)
        );
        for at in 0..recorded.len() {
            let mut altered = recorded.clone();
            altered[at] ^= 1;
            assert!(copy(&old).finish(&altered).is_err(), "byte {at} altered");
            assert!(copy(&old).finish(&recorded[..at]).is_err(), "cut at {at}");
        }
    }

    #[test]
    fn a_first_message_cannot_require_other_features_or_name_another_user() {
        for good in ["n,,n=a,r=x", "y,a=a,n=a,r=x,other=1"] {
            assert!(ClientFirst::parse(good.as_bytes()).is_ok(), "{good}");
        }
        for bad in [
            "p=tls-unique,,n=a,r=x",
            "n,,m=must,n=a,r=x",
            "n,a=admin,n=a,r=x",
            "n,,n=a,r=x,tokenauth=true",
            "n,,n=,r=x",
            "n,,n=a=b,r=x",
            "n,,n=a",
        ] {
            assert!(ClientFirst::parse(bad.as_bytes()).is_err(), "{bad}");
        }
    }
}
