//! Tells the credentials of one user apart.

use std::fmt;
use std::num::NonZeroU64;

use crate::Credential;

/// Identifies the credential with which a client logged in. It is the same on all brokers, and
/// changes with the password, the salt and the iteration count. Together with the salt it allows
/// guessing the password offline, so `Debug` does not show it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct CredentialId(NonZeroU64);

impl CredentialId {
    /// The id of `credential`.
    #[must_use]
    pub fn of(credential: &Credential) -> Self {
        let prefix = credential
            .stored_key
            .first_chunk()
            .expect("a key has at least 32 bytes");
        Self(NonZeroU64::MIN | u64::from_be_bytes(*prefix))
    }

    /// The inverse of [`Self::to_bits`]; `None` for 0.
    #[must_use]
    pub fn from_bits(bits: u64) -> Option<Self> {
        NonZeroU64::new(bits).map(Self)
    }

    /// The encoded form, which is never 0.
    #[must_use]
    pub fn to_bits(self) -> u64 {
        self.0.get()
    }
}

impl fmt::Debug for CredentialId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CredentialId")
    }
}
