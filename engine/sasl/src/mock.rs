//! Mock credentials, with which the login of an unknown user looks like one with a wrong password.
//!
//! Anyone can learn a user's salt and iteration count from a SCRAM challenge, and its hash function
//! from the time of a PLAIN login. These depend on the tool that created the user. So each unknown
//! name is assigned one of the [`HashProfile`]s that real users have, and salts in that format.

use std::fmt;

use crate::{Credential, ImportedScheme, ScramHash};

/// The secret from which a cluster derives its mock credentials. It is random, and never changes.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct MockKey(pub [u8; 32]);

/// What a client can observe of a user's credentials without the password, apart from the values of
/// the salts. The entries are in the order of [`ScramHash::ALL`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct HashProfile([Option<Parameters>; 2]);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Parameters {
    imported: Option<ImportedScheme>,
    iterations: u32,
    salt: SaltFormat,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum SaltFormat {
    /// This many random bytes.
    Bytes(usize),
    /// A random number of 130 bits in base 36, as from Kafka's Java client.
    Base36,
}

impl MockKey {
    /// The profile of the unknown `user`. By rendezvous hashing, it changes only to a profile that
    /// is new in `in_use`, or when no real user has it any more.
    #[must_use]
    pub fn profile_of(&self, user: &str, in_use: impl Iterator<Item = HashProfile>) -> HashProfile {
        let key = self.key_of(user);
        let rank = |profile: &HashProfile| {
            let encoded = profile
                .0
                .map(|it| it.map(Parameters::encode).unwrap_or_default());
            ScramHash::Sha256.hmac(&key, encoded.as_flattened())
        };
        in_use.max_by_key(rank).unwrap_or_default()
    }

    /// A credential that no password matches, for a login of `user` with the SCRAM mechanism of
    /// `scram`, or with PLAIN if that is `None`.
    #[must_use]
    pub fn credential(
        &self,
        user: &str,
        profile: HashProfile,
        scram: Option<ScramHash>,
    ) -> Credential {
        let serves = |(hash, it): &(ScramHash, Parameters)| {
            scram.is_none_or(|wanted| wanted == *hash && it.imported.is_none())
        };
        let entries = ScramHash::ALL.into_iter().zip(profile.0);
        let found = entries
            .filter_map(|(hash, it)| Some((hash, it?)))
            .find(serves);
        let (hash, parameters) =
            found.unwrap_or((scram.unwrap_or(ScramHash::Sha256), Parameters::DEFAULT));
        let key = self.key_of(user);
        let block = |index| hash.hmac(&key, &[&parameters.encode()[..], &[index]].concat());
        Credential {
            hash,
            imported: parameters.imported,
            iterations: parameters.iterations,
            salt: parameters.salt.generate((0..=u8::MAX).flat_map(block)),
            stored_key: vec![0; hash.output_len()],
            server_key: vec![0; hash.output_len()],
        }
    }

    fn key_of(&self, user: &str) -> Vec<u8> {
        ScramHash::Sha256.hmac(&self.0, user.as_bytes())
    }
}

impl fmt::Debug for MockKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MockKey")
    }
}

impl HashProfile {
    /// The profile of a user with these `credentials`; `None` if there are none.
    #[must_use]
    pub fn of<'a>(credentials: impl Iterator<Item = &'a Credential>) -> Option<Self> {
        let mut profile: Option<Self> = None;
        for it in credentials {
            let index = usize::from(it.hash == ScramHash::Sha512);
            profile.get_or_insert_default().0[index] = Some(Parameters {
                imported: it.imported,
                iterations: it.iterations,
                salt: SaltFormat::of(&it.salt),
            });
        }
        profile
    }
}

impl Parameters {
    /// For a mechanism that a profile lacks, whether the user exists or not.
    const DEFAULT: Self = Self {
        imported: None,
        iterations: Credential::ITERATIONS_MIN,
        salt: SaltFormat::Bytes(Credential::SALT_LEN),
    };

    fn encode(self) -> [u8; 7] {
        let [a, b, c, d] = self.iterations.to_be_bytes();
        let [e, f] = match self.salt {
            SaltFormat::Bytes(len) => (len as u16).to_be_bytes(),
            SaltFormat::Base36 => [0, 0],
        };
        [self.imported.map_or(0, |it| it as u8), a, b, c, d, e, f]
    }
}

const BASE36_DIGITS: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";

impl SaltFormat {
    fn of(salt: &[u8]) -> Self {
        match salt.len() {
            20..=26 if salt.iter().all(|it| BASE36_DIGITS.contains(it)) => Self::Base36,
            len => Self::Bytes(len),
        }
    }

    fn generate(self, random: impl Iterator<Item = u8>) -> Vec<u8> {
        if let Self::Bytes(len) = self {
            return random.take(len).collect();
        }
        let (mut number, mut digits) = (Vec::from_iter(random.take(17)), Vec::new());
        number[0] &= 0b11;
        while number.iter().any(|it| *it != 0) {
            let mut remainder = 0;
            for byte in &mut number {
                let dividend = remainder << 8 | usize::from(*byte);
                (*byte, remainder) = ((dividend / 36) as u8, dividend % 36);
            }
            digits.push(BASE36_DIGITS[remainder]);
        }
        digits.reverse();
        digits
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::ImportedHash;

    const KEY: MockKey = MockKey([7; 32]);

    fn profile(credential: &Credential) -> HashProfile {
        HashProfile::of([credential].into_iter()).unwrap()
    }

    /// The profiles of users from `highwater`, Java, librdkafka and mosquitto.
    fn profiles() -> [HashProfile; 4] {
        let imported = ImportedHash {
            scheme: ImportedScheme::Pbkdf2Sha512,
            iterations: 101,
            salt: vec![1; 12],
            digest: vec![1; 64],
        };
        [
            Credential::from_salted_password(ScramHash::Sha256, b"p", &[1; 16], 4_096),
            Credential::from_salted_password(ScramHash::Sha512, b"p", &[b'k'; 25], 8_192),
            Credential::from_salted_password(ScramHash::Sha256, b"p", &[1; 64], 16_384),
            Credential::from_imported(&imported),
        ]
        .map(|it| profile(&it.unwrap()))
    }

    fn mocks(in_use: &[HashProfile]) -> Vec<Credential> {
        let mock = |user: String| {
            KEY.credential(&user, KEY.profile_of(&user, in_use.iter().copied()), None)
        };
        (0..100).map(|it| mock(it.to_string())).collect()
    }

    #[test]
    fn unknown_users_have_exactly_the_hash_costs_and_salt_formats_of_real_users() {
        let seen: BTreeSet<_> = mocks(&profiles()).iter().map(profile).collect();
        assert_eq!(seen, profiles().into());
    }

    #[test]
    fn a_new_profile_changes_only_the_mocks_that_take_it() {
        let all = profiles();
        for (before, after) in mocks(&all[..3]).iter().zip(&mocks(&all)) {
            assert!(before == after || after.is_imported());
        }
    }

    #[test]
    fn base36_salts_have_the_range_of_130_bits() {
        let largest = SaltFormat::Base36.generate(std::iter::repeat(0xff));
        assert_eq!(largest, b"1omfro7zwmumr3umxudzyj6scf");
    }
}
