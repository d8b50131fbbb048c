//! Tells the credentials of one user apart.

use std::fmt;
use std::num::NonZeroU64;

use crate::{Credential, MockKey, ScramHash};

/// Identifies the credential with which a client logged in. It is the same on all brokers, and
/// changes with the password, the salt and the iteration count. Together with the salt it allows
/// guessing the password offline, so `Debug` does not show it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct CredentialId(NonZeroU64);

/// A keyed hash of a [`CredentialId`]. It does not allow guessing the password, so it may be stored
/// in a topic. The first four bytes identify the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CredentialTag(pub [u8; 12]);

impl MockKey {
    /// The tag of `id` in this cluster.
    #[must_use]
    pub fn tag(&self, id: CredentialId) -> CredentialTag {
        let parts = [&self.hash_bits(0)[..4], &self.hash_bits(id.to_bits())[..8]];
        CredentialTag(parts.concat().try_into().expect("the parts have 12 bytes"))
    }

    /// Whether `tag` is from this key. A cluster that is restored from a backup has a new one.
    #[must_use]
    pub fn has_issued(&self, tag: CredentialTag) -> bool {
        tag.0[..4] == self.hash_bits(0)[..4]
    }

    /// The other inputs of this key are user names, and UTF-8 has no byte 0xff.
    fn hash_bits(&self, bits: u64) -> Vec<u8> {
        ScramHash::Sha256.hmac(&self.0, &[&[0xff][..], &bits.to_be_bytes()].concat())
    }
}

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
