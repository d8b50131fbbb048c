//! The users of a run, and their passwords.

use std::collections::BTreeMap;
use std::fmt;

use highwater_runtime::Lock;
use highwater_sasl::{Credential, ScramHash};

/// The passwords of a user are numbered from 0, which is the one in `sasl.initial.users`. The admin
/// client sets only numbers below this one.
pub const PASSWORD_COUNT: u64 = 4;

/// A change to this password has a grace period.
pub const PASSWORD_WITH_GRACE: u64 = 3;

/// The iteration count of all credentials.
pub const ITERATIONS: u32 = Credential::ITERATIONS_MIN;

/// A user that logs in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum User {
    Ann,
    Bob,
    /// The user with quotas. Its password never changes.
    Meter,
    /// The super user that exhausts a resource.
    Greedy,
    /// The super user that needs a little of that resource.
    Modest,
}

impl User {
    pub const ALL: [Self; 5] = [
        Self::Ann,
        Self::Bob,
        Self::Meter,
        Self::Greedy,
        Self::Modest,
    ];

    /// The users whose passwords and ACLs change.
    pub const TENANTS: [Self; 2] = [Self::Ann, Self::Bob];

    pub fn name(self) -> &'static str {
        match self {
            Self::Ann => "ann",
            Self::Bob => "bob",
            Self::Meter => "meter",
            Self::Greedy => "greedy",
            Self::Modest => "modest",
        }
    }

    /// The other tenant.
    pub fn other(self) -> Self {
        match self {
            Self::Ann => Self::Bob,
            _ => Self::Ann,
        }
    }

    /// The hash function of the user's only credential.
    pub fn hash(self) -> ScramHash {
        match self {
            Self::Bob => ScramHash::Sha512,
            _ => ScramHash::Sha256,
        }
    }

    pub fn password(self, number: u64) -> String {
        format!("{self}-password-{number}")
    }

    pub fn salt(self, number: u64) -> String {
        format!("{self}-salt-{number}")
    }

    /// SCRAM's `SaltedPassword`. Cached for all runs of the process, because it takes milliseconds.
    pub fn salted_password(self, number: u64) -> Vec<u8> {
        static CACHE: Lock<BTreeMap<(User, u64), Vec<u8>>> = Lock::new(BTreeMap::new());
        let mut cache = CACHE.lock();
        let salted = cache.entry((self, number)).or_insert_with(|| {
            let (password, salt) = (self.password(number), self.salt(number));
            (self.hash()).salted_password(password.as_bytes(), salt.as_bytes(), ITERATIONS)
        });
        salted.clone()
    }

    /// What a broker stores for the password `number`.
    pub fn credential(self, number: u64) -> Credential {
        let (salted, salt) = (self.salted_password(number), self.salt(number));
        Credential::from_salted_password(self.hash(), &salted, salt.as_bytes(), ITERATIONS)
            .expect("the salt and the iteration count are valid")
    }
}

impl fmt::Display for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
