//! What a server stores in place of a password. Source: RFC 5802, section 3.

use std::fmt;
use std::str::FromStr;

use base64::prelude::{BASE64_STANDARD as BASE64, Engine};
use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256, Sha512};
use subtle::ConstantTimeEq;

use crate::{ImportedHash, ImportedScheme, Mechanism};

/// The hash function of a SCRAM mechanism. The values are Kafka's codes (KIP-554).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ScramHash {
    /// SCRAM-SHA-256.
    Sha256 = 1,
    /// SCRAM-SHA-512.
    Sha512 = 2,
}

impl ScramHash {
    /// Both hash functions.
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    /// The hash function with Kafka's `code`.
    #[must_use]
    pub fn from_code(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|it| *it as i8 == code)
    }

    /// The length of a hash, in bytes.
    #[must_use]
    pub fn output_len(self) -> usize {
        match self {
            Self::Sha256 => 32,
            Self::Sha512 => 64,
        }
    }

    /// SCRAM's `SaltedPassword`. Takes milliseconds: do not call it on a serving core.
    #[must_use]
    pub fn salted_password(self, password: &[u8], salt: &[u8], iterations: u32) -> Vec<u8> {
        let mut out = vec![0; self.output_len()];
        match self {
            Self::Sha256 => pbkdf2::pbkdf2_hmac::<Sha256>(password, salt, iterations, &mut out),
            Self::Sha512 => pbkdf2::pbkdf2_hmac::<Sha512>(password, salt, iterations, &mut out),
        }
        out
    }

    pub(crate) fn hmac(self, key: &[u8], message: &[u8]) -> Vec<u8> {
        fn tag<M: Mac + KeyInit>(key: &[u8], message: &[u8]) -> Vec<u8> {
            let mac = M::new_from_slice(key).expect("HMAC takes a key of any length");
            mac.chain_update(message).finalize().into_bytes().to_vec()
        }
        match self {
            Self::Sha256 => tag::<Hmac<Sha256>>(key, message),
            Self::Sha512 => tag::<Hmac<Sha512>>(key, message),
        }
    }

    /// The hash of `message`.
    #[must_use]
    pub fn digest(self, message: &[u8]) -> Vec<u8> {
        match self {
            Self::Sha256 => Sha256::digest(message).to_vec(),
            Self::Sha512 => Sha512::digest(message).to_vec(),
        }
    }
}

/// A salted and hashed password. It does not suffice to log in, but allows guessing the password
/// offline, so `Debug` does not show it.
#[derive(Clone, PartialEq, Eq)]
pub struct Credential {
    pub(crate) hash: ScramHash,
    /// How another broker hashed the password; `None` for a SCRAM credential.
    pub(crate) imported: Option<ImportedScheme>,
    pub(crate) iterations: u32,
    pub(crate) salt: Vec<u8>,
    pub(crate) stored_key: Vec<u8>,
    pub(crate) server_key: Vec<u8>,
}

/// Why a credential is rejected. The operator must correct it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CredentialError {
    /// The iteration count is out of bounds.
    #[error("the iteration count must be from 4096 to 16384")]
    Iterations,
    /// The parameters of an imported hash are out of bounds.
    #[error(
        "an imported hash must have 64 bytes, a salt of 1 to 256 bytes, and 1 to 250000 iterations"
    )]
    Imported,
    /// The salt is empty or too long.
    #[error("the salt must have 1 to 256 bytes")]
    Salt,
    /// The text is not a credential.
    #[error("a credential has the form SCRAM-SHA-256$ITERATIONS:SALT$STORED_KEY:SERVER_KEY")]
    Syntax,
}

impl Credential {
    /// The lowest iteration count, as in Kafka.
    pub const ITERATIONS_MIN: u32 = 4_096;
    /// The highest iteration count, as in Kafka.
    pub const ITERATIONS_MAX: u32 = 16_384;
    /// The length of the salts that `highwater` chooses, in bytes.
    pub const SALT_LEN: usize = 16;

    /// The credential for `password`. Takes milliseconds. `salt` must be random.
    ///
    /// # Errors
    /// [`CredentialError`].
    pub fn from_password(
        hash: ScramHash,
        password: &[u8],
        salt: &[u8],
        iterations: u32,
    ) -> Result<Self, CredentialError> {
        check_parameters(salt, iterations)?;
        let salted = hash.salted_password(password, salt, iterations);
        Self::from_salted_password(hash, &salted, salt, iterations)
    }

    /// The credential for the result of [`ScramHash::salted_password`].
    ///
    /// # Errors
    /// [`CredentialError`].
    pub fn from_salted_password(
        hash: ScramHash,
        salted: &[u8],
        salt: &[u8],
        iterations: u32,
    ) -> Result<Self, CredentialError> {
        check_parameters(salt, iterations)?;
        Ok(Self::with_keys(hash, salted, salt, iterations))
    }

    /// The credential for a password that another broker has hashed. It takes the place of the
    /// user's SCRAM-SHA-512 credential.
    ///
    /// # Errors
    /// [`CredentialError::Imported`].
    pub fn from_imported(hash: &ImportedHash) -> Result<Self, CredentialError> {
        hash.check()?;
        Ok(Self {
            imported: Some(hash.scheme),
            ..Self::with_keys(ScramHash::Sha512, &hash.digest, &hash.salt, hash.iterations)
        })
    }

    fn with_keys(hash: ScramHash, salted: &[u8], salt: &[u8], iterations: u32) -> Self {
        Self {
            hash,
            imported: None,
            iterations,
            salt: salt.to_vec(),
            stored_key: hash.digest(&hash.hmac(salted, b"Client Key")),
            server_key: hash.hmac(salted, b"Server Key"),
        }
    }

    /// Whether it comes from [`Credential::from_imported`]. It then must not serve a SCRAM login, for
    /// which the imported hash would be as good as the password.
    #[must_use]
    pub fn is_imported(&self) -> bool {
        self.imported.is_some()
    }

    /// The hash function.
    #[must_use]
    pub fn hash(&self) -> ScramHash {
        self.hash
    }

    /// The iteration count.
    #[must_use]
    pub fn iterations(&self) -> u32 {
        self.iterations
    }

    /// The salt, which a SCRAM login shows to anyone.
    #[must_use]
    pub fn salt(&self) -> &[u8] {
        &self.salt
    }

    /// Whether this is the credential for `password`. Takes milliseconds.
    #[must_use]
    pub fn matches(&self, password: &[u8]) -> bool {
        let salted = match self.imported {
            Some(ImportedScheme::Sha512) => self.hash.digest(&[password, &self.salt].concat()),
            Some(ImportedScheme::Pbkdf2Sha512) | None => {
                (self.hash).salted_password(password, &self.salt, self.iterations)
            }
        };
        self.has_client_key(&self.hash.hmac(&salted, b"Client Key"))
    }

    /// A digest of `password` and this credential under the secret `key`. Takes microseconds, so
    /// anyone who has the key can test guesses quickly: keep both in memory only.
    #[must_use]
    pub fn keyed_digest(&self, key: &[u8], password: &[u8]) -> [u8; 32] {
        let key = ScramHash::Sha256.hmac(key, self.to_text().as_bytes());
        let digest = ScramHash::Sha256.hmac(&key, password);
        digest.try_into().expect("SHA-256 has 32 bytes")
    }

    pub(crate) fn has_client_key(&self, key: &[u8]) -> bool {
        self.hash.digest(key).ct_eq(&self.stored_key).into()
    }

    /// The form that [`FromStr`] reads; at most 600 bytes. Source: RFC 5803, section 3.
    #[must_use]
    pub fn to_text(&self) -> String {
        let (scram, iterations) = (Mechanism::Scram(self.hash).name(), self.iterations);
        let mechanism = self.imported.map_or(scram, ImportedScheme::name);
        let [salt, stored, server] =
            [&self.salt, &self.stored_key, &self.server_key].map(|it| BASE64.encode(it));
        format!("{mechanism}${iterations}:{salt}${stored}:{server}")
    }
}

impl FromStr for Credential {
    type Err = CredentialError;

    fn from_str(text: &str) -> Result<Self, CredentialError> {
        let parse = || {
            let (mechanism, rest) = text.split_once('$')?;
            let (hash, imported) = match Mechanism::from_name(mechanism) {
                Some(Mechanism::Scram(hash)) => (hash, None),
                _ => (
                    ScramHash::Sha512,
                    Some(ImportedScheme::from_name(mechanism)?),
                ),
            };
            let (parameters, keys) = rest.split_once('$')?;
            let (iterations, salt) = parameters.split_once(':')?;
            let (stored, server) = keys.split_once(':')?;
            let key = |it| (BASE64.decode(it).ok()).filter(|key| key.len() == hash.output_len());
            Some(Self {
                hash,
                imported,
                iterations: iterations.parse().ok()?,
                salt: BASE64.decode(salt).ok()?,
                stored_key: key(stored)?,
                server_key: key(server)?,
            })
        };
        let credential = parse().ok_or(CredentialError::Syntax)?;
        match credential.imported {
            Some(scheme) => scheme.check_parameters(&credential.salt, credential.iterations)?,
            None => check_parameters(&credential.salt, credential.iterations)?,
        }
        Ok(credential)
    }
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Credential({:?}, {})", self.hash, self.iterations)
    }
}

pub(crate) fn check_parameters(salt: &[u8], iterations: u32) -> Result<(), CredentialError> {
    if !(Credential::ITERATIONS_MIN..=Credential::ITERATIONS_MAX).contains(&iterations) {
        return Err(CredentialError::Iterations);
    }
    if !(1..=256).contains(&salt.len()) {
        return Err(CredentialError::Salt);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_credential_matches_only_its_password_and_survives_its_text_form() {
        for hash in ScramHash::ALL {
            let made = Credential::from_password(hash, b"pencil", b"salt", 4_096).unwrap();
            let text = made.to_text();
            let read: Credential = text.parse().unwrap();
            assert!(read == made && read.matches(b"pencil") && !read.matches(b"pencil "));
            assert!((0..text.len()).all(|cut| text[..cut].parse::<Credential>().is_err()));
        }
    }
}
