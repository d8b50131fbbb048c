//! The requests that describe and change SCRAM users (KIP-554).

use std::collections::BTreeMap;

use highwater_protocol_admin::{EXPECTED_VALUE_TAG, GRACE_PERIOD_TAG, PRESENT_SALT_TAG};
use highwater_sasl::{Credential, ImportedHash, ScramHash};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::describe_user_scram_credentials_request::UserName;
use kafka_protocol::messages::{
    AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest,
};
use kafka_protocol::protocol::StrBytes;

use super::{Client, ClientError, Right};
use crate::login::random_bytes;

const DESCRIBE_MAX: i16 = 0;
const ALTER_MAX: i16 = 0;

/// The iteration count of each credential, by user name; 0 for an imported password.
pub type Users = BTreeMap<String, BTreeMap<ScramHash, i32>>;

impl Client {
    /// Lists the users that have a password.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn users(&mut self) -> Result<Users, ClientError> {
        let request = DescribeUserScramCredentialsRequest::default().with_users(None);
        let response = self.call(&request, DESCRIBE_MAX)?;
        let (right, what) = (Right::Cluster("describe"), "list the users");
        let message = response.error_message.map(|text| text.to_string());
        self.check(right, what, response.error_code, message)?;
        let mut users = Users::new();
        for user in response.results {
            let message = user.error_message.map(|text| text.to_string());
            self.check(right, what, user.error_code, message)?;
            let credentials = user.credential_infos.iter();
            let known = credentials
                .filter_map(|it| Some((ScramHash::from_code(it.mechanism)?, it.iterations)));
            users.insert(user.user.to_string(), known.collect());
        }
        Ok(users)
    }

    /// Sets the password of `user` for all mechanisms at once. Only salted passwords are sent. The
    /// user's connections are closed after `grace_ms`, unless it has that password already. With `exists`,
    /// Highwater refuses the change unless that says whether the user exists.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn set_password(
        &mut self,
        user: &str,
        password: &highwater_types::Secret,
        iterations: u16,
        grace_ms: u64,
        exists: Option<bool>,
    ) -> Result<(), ClientError> {
        let present = self.salts(user)?;
        let upsertions = ScramHash::ALL.map(|hash| {
            let with_present = present.get(&(hash as i8)).map(|(salt, _)| {
                let salted =
                    hash.salted_password(password.expose().as_bytes(), salt, iterations.into());
                (PRESENT_SALT_TAG, salted.into())
            });
            let salt: [u8; Credential::SALT_LEN] = random_bytes();
            let salted =
                hash.salted_password(password.expose().as_bytes(), &salt, iterations.into());
            ScramCredentialUpsertion::default()
                .with_name(StrBytes::from_string(user.to_owned()))
                .with_mechanism(hash as i8)
                .with_iterations(iterations.into())
                .with_salt(salt.to_vec().into())
                .with_salted_password(salted.into())
                .with_unknown_tagged_fields(with_present.into_iter().collect())
        });
        let mut request = atomic_request(grace_ms).with_upsertions(upsertions.to_vec());
        let expected = exists.map(|exists| (EXPECTED_VALUE_TAG, vec![u8::from(exists)].into()));
        request.unknown_tagged_fields.extend(expected);
        let parts = upsertions.map(|one| atomic_request(grace_ms).with_upsertions(vec![one]));
        self.alter_mechanisms(&request, &parts, &format!("set the password of {user:?}"))
    }

    /// Creates `users` with passwords that another broker has hashed. Only Highwater accepts this.
    ///
    /// # Errors
    /// See [`ClientError`]. Some of the users may have been created.
    pub fn import_users(&mut self, users: &[(&str, ImportedHash)]) -> Result<(), ClientError> {
        let upsertions = users.iter().map(|(user, hash)| {
            ScramCredentialUpsertion::default()
                .with_name(StrBytes::from_string((*user).to_owned()))
                .with_mechanism(hash.scheme as i8)
                .with_iterations(hash.iterations.cast_signed())
                .with_salt(hash.salt.clone().into())
                .with_salted_password(hash.digest.clone().into())
        });
        let request =
            AlterUserScramCredentialsRequest::default().with_upsertions(upsertions.collect());
        self.alter_user(&request, "import the users")
    }

    /// Deletes all credentials of `user` at once.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn delete_user(&mut self, user: &str) -> Result<(), ClientError> {
        let deletions = ScramHash::ALL.map(|hash| {
            ScramCredentialDeletion::default()
                .with_name(StrBytes::from_string(user.to_owned()))
                .with_mechanism(hash as i8)
        });
        let request = atomic_request(0).with_deletions(deletions.to_vec());
        let parts = deletions.map(|one| atomic_request(0).with_deletions(vec![one]));
        self.alter_mechanisms(&request, &parts, &format!("delete user {user:?}"))
    }

    /// Sends `whole`, or its `parts` to Kafka, which changes a user only once in a request.
    fn alter_mechanisms(
        &mut self,
        whole: &AlterUserScramCredentialsRequest,
        parts: &[AlterUserScramCredentialsRequest],
        what: &str,
    ) -> Result<(), ClientError> {
        let is_error = |result: &Result<(), ClientError>, error: ResponseError| matches!(result, Err(ClientError::Rejected { code, .. }) if *code == error.code());
        let mut result = self.alter_user(whole, what);
        // The user need not have a credential for each mechanism.
        let is_missing = |result: &_| is_error(result, ResponseError::ResourceNotFound);
        if is_error(&result, ResponseError::DuplicateResource) || is_missing(&result) {
            for part in parts {
                let of_part = self.alter_user(part, what);
                if !is_missing(&of_part) {
                    result = Ok(of_part?);
                }
            }
        }
        result
    }

    /// The salt and the iteration count of each credential of `user`, by its mechanism's code. A response
    /// with an error has none.
    pub(super) fn salts(
        &mut self,
        user: &str,
    ) -> Result<BTreeMap<i8, (bytes::Bytes, u32)>, ClientError> {
        let name = UserName::default().with_name(StrBytes::from_string(user.to_owned()));
        let request = DescribeUserScramCredentialsRequest::default().with_users(Some(vec![name]));
        let results = self.call(&request, DESCRIBE_MAX)?.results;
        let infos = results.into_iter().flat_map(|it| it.credential_infos);
        let salts = infos.filter_map(|mut it| {
            let salt = it.unknown_tagged_fields.remove(&PRESENT_SALT_TAG)?;
            Some((it.mechanism, (salt, it.iterations.cast_unsigned())))
        });
        Ok(salts.collect())
    }

    fn alter_user(
        &mut self,
        request: &AlterUserScramCredentialsRequest,
        what: &str,
    ) -> Result<(), ClientError> {
        for result in self.call(request, ALTER_MAX)?.results {
            let message = result.error_message.map(|text| text.to_string());
            self.check(Right::Cluster("alter"), what, result.error_code, message)?;
        }
        Ok(())
    }
}

/// A request that may change both mechanisms of a user. Between two requests, a client with the
/// old password for one mechanism could restore it for the other.
fn atomic_request(grace_ms: u64) -> AlterUserScramCredentialsRequest {
    let field = grace_ms.to_be_bytes().to_vec();
    AlterUserScramCredentialsRequest::default()
        .with_unknown_tagged_field(GRACE_PERIOD_TAG, field.into())
}
