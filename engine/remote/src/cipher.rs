//! Encrypts and authenticates whole objects with ChaCha20-Poly1305 (RFC 8439).
//!
//! ```text
//! nonce, 12 random bytes | ciphertext | tag, 16 bytes
//! ```
//! The associated data is the object's key in the store, so that no object passes for another.

use bytes::Bytes;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, MAX_TAG_LEN, NONCE_LEN, Nonce};
use ring::hkdf::{HKDF_SHA256, Salt};

/// So many hexadecimal digits have 128 bits.
const HEX_LEN_MIN: usize = 32;
const BASE64_LEN: usize = 44;

/// The key that HKDF (RFC 5869) derives from `backup.encryption.key`. `Debug` does not show it.
#[derive(Debug)]
pub(crate) struct Cipher {
    key: LessSafeKey,
    /// Tells keys apart, and is not secret.
    pub(crate) id: u64,
}

impl Cipher {
    /// The bytes that encryption adds to an object.
    pub(crate) const OVERHEAD: usize = NONCE_LEN + MAX_TAG_LEN;

    /// An error says how to get a valid `secret`.
    pub(crate) fn new(secret: &str) -> Result<Self, String> {
        let secret = secret.trim();
        // Neither a password nor the name of a key file may pass for a key.
        let is_hex = secret.len() >= HEX_LEN_MIN && secret.bytes().all(|it| it.is_ascii_hexdigit());
        let is_base64 = secret.len() == BASE64_LEN && secret.ends_with('=');
        if !is_hex && !is_base64 {
            let why = "backup.encryption.key must be 32 random bytes in Base64 or hexadecimal, as from \
                       `openssl rand -base64 32`, and not the name of a file";
            return Err(why.to_owned());
        }
        let root = Salt::new(HKDF_SHA256, b"highwater backup").extract(secret.as_bytes());
        let mut id = [0; 32];
        let filled = root
            .expand(&[b"id"], HKDF_SHA256)
            .and_then(|it| it.fill(&mut id));
        let key = filled.and(root.expand(&[b"objects"], &CHACHA20_POLY1305));
        Ok(Self {
            key: LessSafeKey::new(key.expect("the lengths are valid").into()),
            id: u64::from_be_bytes(*id.first_chunk().expect("it is longer")),
        })
    }

    /// Encrypts the concatenation of `parts`, with the last bytes of `random` as the nonce.
    pub(crate) fn encrypt(&self, object: &str, random: u128, parts: &[Bytes]) -> Bytes {
        let nonce: [u8; NONCE_LEN] = *random.to_be_bytes().last_chunk().expect("it is longer");
        let len: usize = parts.iter().map(Bytes::len).sum();
        let mut out = Vec::with_capacity(len + Self::OVERHEAD);
        out.extend(nonce);
        parts.iter().for_each(|it| out.extend_from_slice(it));
        let nonce = Nonce::assume_unique_for_key(nonce);
        let tag =
            self.key
                .seal_in_place_separate_tag(nonce, Aad::from(object), &mut out[NONCE_LEN..]);
        out.extend(tag.expect("no object has 256 GiB").as_ref());
        out.into()
    }

    /// Returns `None` unless this key has encrypted exactly these bytes for `object`.
    pub(crate) fn decrypt(&self, object: &str, stored: Bytes) -> Option<Bytes> {
        let mut bytes = Vec::from(stored);
        let (nonce, rest) = bytes.split_first_chunk_mut()?;
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let len = self
            .key
            .open_in_place(nonce, Aad::from(object), rest)
            .ok()?
            .len();
        Some(Bytes::from(bytes).slice(NONCE_LEN..NONCE_LEN + len))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// From another implementation, by the description in `docs/format/objects.md`.
    const STORED: &[u8] = b"\0\0\0\0\0\0\0\0\0\0\0\x07\
        \x63\xb6\x27\xa2\x40\x10\x33\x15\xa4\x50\xc8\x99\x6f\x49\x25\x2f\x6b\x67\x99\x60";

    #[test]
    fn only_the_unchanged_object_decrypts_under_its_name_and_key() {
        let [cipher, other] = ["a", "b"].map(|it| Cipher::new(&it.repeat(32)).unwrap());
        assert_eq!(cipher.id, 0xe6d2_8c2f_d04f_e771);
        assert_eq!(
            cipher.encrypt("x/y", 7, &["te".into(), "xt".into()]),
            STORED
        );
        assert_eq!(cipher.decrypt("x/y", STORED.into()).unwrap(), "text");
        assert_eq!(cipher.decrypt("x/z", STORED.into()), None);
        assert_eq!(other.decrypt("x/y", STORED.into()), None);
        for at in 0..STORED.len() {
            let mut changed = STORED.to_vec();
            changed[at] ^= 1;
            assert_eq!(cipher.decrypt("x/y", changed.into()), None);
            assert_eq!(cipher.decrypt("x/y", STORED[..at].into()), None);
        }
    }
}
