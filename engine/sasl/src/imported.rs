//! Password hashes from mosquitto's password file, with which devices keep their passwords.
//!
//! ```text
//! $6$SALT$DIGEST                         SHA-512 of the password and the salt
//! $7$ITERATIONS$SALT$DIGEST              PBKDF2 with HMAC-SHA-512
//! PBKDF2$sha512$ITERATIONS$SALT$DIGEST   the same, from mosquitto-go-auth in Home Assistant's add-on
//! ```

use base64::prelude::{BASE64_STANDARD as BASE64, Engine};

use crate::{CredentialError, ScramHash};

/// Bounds the time for which one login occupies a thread.
const ITERATIONS_MAX: u32 = 250_000;

/// How an imported password was hashed. The values are mechanism codes in
/// AlterUserScramCredentials, specific to Highwater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ImportedScheme {
    /// `$6$`, the default before mosquitto 2.0.
    Sha512 = 64,
    /// `$7$`.
    Pbkdf2Sha512 = 65,
}

impl ImportedScheme {
    const ALL: [Self; 2] = [Self::Sha512, Self::Pbkdf2Sha512];

    /// The scheme with this `code`.
    #[must_use]
    pub fn from_code(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|it| *it as i8 == code)
    }

    pub(crate) fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.name() == name)
    }

    /// The name in the text form of a credential.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Sha512 => "SALTED-SHA-512",
            Self::Pbkdf2Sha512 => "PBKDF2-SHA-512",
        }
    }

    pub(crate) fn check_parameters(
        self,
        salt: &[u8],
        iterations: u32,
    ) -> Result<(), CredentialError> {
        let max = match self {
            Self::Sha512 => 1,
            Self::Pbkdf2Sha512 => ITERATIONS_MAX,
        };
        let is_valid = (1..=max).contains(&iterations) && (1..=256).contains(&salt.len());
        is_valid.then_some(()).ok_or(CredentialError::Imported)
    }
}

/// A password as another broker has hashed it. It has no `Debug`, because it allows guessing the
/// password offline.
pub struct ImportedHash {
    /// The algorithm.
    pub scheme: ImportedScheme,
    /// The iteration count; 1 for [`ImportedScheme::Sha512`].
    pub iterations: u32,
    /// The salt.
    pub salt: Vec<u8>,
    /// The result of the algorithm.
    pub digest: Vec<u8>,
}

/// Why a hash cannot be imported. The user needs a new password or another hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ImportError {
    /// Each login, also a failed one, would need tens of MiB.
    #[error(
        "Argon2 hashes are not supported; set the password with `highwater user set`, or hash it \
         again with `mosquitto_passwd -H sha512-pbkdf2`"
    )]
    Argon2,
    /// The hash of a plugin, with another algorithm or length.
    #[error("this kind of hash is not supported; set the password with `highwater user set`")]
    Scheme,
    /// The text is not a hash.
    #[error(
        "the password is not a $6$, $7$ or PBKDF2$sha512$ hash. If all passwords in the file are plain \
         text, hash them with `mosquitto_passwd -U`"
    )]
    Syntax,
    /// The parameters are out of bounds.
    #[error(transparent)]
    Parameters(#[from] CredentialError),
}

impl ImportedHash {
    /// Parses what follows `USER:` in a line of a password file.
    ///
    /// # Errors
    /// [`ImportError`].
    pub fn parse_mosquitto(text: &str) -> Result<Self, ImportError> {
        let parts: Vec<&str> = text.splitn(6, '$').collect();
        let (scheme, iterations, salt, digest) = match parts[..] {
            ["", "6", salt, digest] => (ImportedScheme::Sha512, "1", salt, digest),
            ["", "7", count, salt, digest] => (ImportedScheme::Pbkdf2Sha512, count, salt, digest),
            // The digest has 64 bytes.
            ["PBKDF2", "sha512", count, salt, digest] if digest.len() == 88 => {
                (ImportedScheme::Pbkdf2Sha512, count, salt, digest)
            }
            ["", "argon2id", ..] | ["argon2", _, _, ..] => return Err(ImportError::Argon2),
            ["PBKDF2", _, _, ..] | ["", "2a" | "2b" | "2y" | "pbkdf2-sha512", _, ..] => {
                return Err(ImportError::Scheme);
            }
            _ => return Err(ImportError::Syntax),
        };
        let decode = |text| BASE64.decode(text).map_err(|_| ImportError::Syntax);
        let hash = Self {
            scheme,
            iterations: iterations.parse().map_err(|_| ImportError::Syntax)?,
            salt: decode(salt)?,
            digest: decode(digest)?,
        };
        hash.check()?;
        Ok(hash)
    }

    pub(crate) fn check(&self) -> Result<(), CredentialError> {
        if self.digest.len() != ScramHash::Sha512.output_len() {
            return Err(CredentialError::Imported);
        }
        self.scheme.check_parameters(&self.salt, self.iterations)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Credential;

    /// The password `pencil`, hashed by mosquitto_passwd 2.0.11.
    const HASHES: [&str; 2] = [
        "$6$Ue/lLflDeZe9C1nS$shQ2EpKPY8xl7w870g9cv4Z3eqauF3OflvWejxSFffhnYeklA34j/Z1Tu8CSs7TwfIhgl5oFM6XLkJylrK4PJA==",
        "$7$101$9GHPeApLqRPYDciE$UjPCB+3g9A0UZxXgvIhx38qkm9mXwWzUCB5/WdMgMdSHayrkP9zWU8sD2pmRUo0VnAt4RBFu0GieCWLpvT1m2w==",
    ];

    #[test]
    fn an_imported_hash_matches_only_its_password_and_survives_the_text_form() {
        for text in HASHES {
            let hash = ImportedHash::parse_mosquitto(text).unwrap();
            let made = Credential::from_imported(&hash).unwrap();
            let read: Credential = made.to_text().parse().unwrap();
            assert!(read == made && read.is_imported() && read.matches(b"pencil"));
            assert!(!read.matches(b"pen") && !read.matches(&hash.digest));
            assert!(
                (0..text.len()).all(|cut| ImportedHash::parse_mosquitto(&text[..cut]).is_err())
            );
        }
    }

    #[test]
    fn the_hashes_of_a_plugin_are_imported_or_not_taken_for_passwords() {
        let parse = |prefix| ImportedHash::parse_mosquitto(&HASHES[1].replace("$7$", prefix));
        let credential = Credential::from_imported(&parse("PBKDF2$sha512$").unwrap());
        assert!(credential.unwrap().matches(b"pencil"));
        for prefix in ["PBKDF2$sha256$", "$2b$"] {
            assert_eq!(parse(prefix).err(), Some(ImportError::Scheme));
        }
    }

    #[test]
    fn the_iteration_count_is_bounded() {
        for count in ["$0$", "$250001$"] {
            let parsed = ImportedHash::parse_mosquitto(&HASHES[1].replace("$101$", count));
            assert_eq!(parsed.err(), Some(CredentialError::Imported.into()));
        }
    }
}
