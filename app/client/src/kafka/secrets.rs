//! Finds out whether the cluster has given secrets, which only Highwater answers.

use highwater_protocol_admin::{CompareSecrets, DescribeMapping, SaltedPassword};
use highwater_sasl::ScramHash;
use highwater_types::{LinkDefinition, Secret};

use super::{Client, ClientError};

impl Client {
    /// Whether the brokers are Highwater's. Others close the connection at a request of its own.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn is_highwater(&mut self) -> Result<bool, ClientError> {
        match self.call_admin_once(None, &DescribeMapping {}, "describe the mapping rules") {
            Err(ClientError::Broken { .. }) => Ok(false),
            response => response.map(|_| true),
        }
    }

    /// Whether `user` has `password` for all mechanisms. Only salted passwords are sent.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn has_password(&mut self, user: &str, password: &Secret) -> Result<bool, ClientError> {
        let salts = self.salts(user)?;
        let salted = ScramHash::ALL.into_iter().filter_map(|hash| {
            let (salt, iterations) = salts.get(&(hash as i8))?;
            let salted = hash.salted_password(password.expose().as_bytes(), salt, *iterations);
            Some(SaltedPassword {
                user: user.to_owned(),
                mechanism: hash as u8,
                salted: salted.into(),
            })
        });
        let passwords = Vec::from_iter(salted);
        Ok(passwords.len() == ScramHash::ALL.len()
            && self.has_secrets(passwords, Vec::new(), Vec::new())?)
    }

    /// Whether the secret setting `name` of all brokers is `value`.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn has_secret_setting(&mut self, name: &str, value: &Secret) -> Result<bool, ClientError> {
        self.has_secrets(
            Vec::new(),
            vec![(name.to_owned(), value.clone())],
            Vec::new(),
        )
    }

    /// Whether a link has exactly this `definition`, with its login.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn has_link(&mut self, definition: &LinkDefinition) -> Result<bool, ClientError> {
        self.has_secrets(Vec::new(), Vec::new(), vec![definition.clone()])
    }

    fn has_secrets(
        &mut self,
        passwords: Vec<SaltedPassword>,
        settings: Vec<(String, Secret)>,
        links: Vec<LinkDefinition>,
    ) -> Result<bool, ClientError> {
        let request = CompareSecrets {
            passwords,
            settings,
            links,
        };
        let flags = self.call_admin(None, &request, "compare the secrets")?;
        Ok(!flags.contains(&false))
    }
}
