//! The request by which `highwater apply` finds the secrets that have changed. No request returns one.

use bytes::Bytes;
use highwater_protocol_peer::{encoded, message};
use highwater_types::{LinkDefinition, Secret};

message! {
    /// Asks whether the cluster has exactly these values. The response has one flag for each, in the order
    /// of the fields.
    key 470, version 1: CompareSecrets {
        /// SCRAM credentials.
        pub passwords: Vec<SaltedPassword>,
        /// The names and values of settings of all brokers.
        pub settings: Vec<(String, Secret)>,
        /// Links, with their logins.
        pub links: Vec<LinkDefinition>,
    } -> Vec<bool>;
}

encoded! {
    /// A password, hashed with the salt and the iteration count of the present credential.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct SaltedPassword {
        /// The user name.
        pub user: String,
        /// The code of the SCRAM mechanism, as in AlterUserScramCredentials.
        pub mechanism: u8,
        /// The result of PBKDF2.
        pub salted: Bytes,
    }
}
