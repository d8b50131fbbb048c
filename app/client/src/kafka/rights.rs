//! The ACLs that requests need, so that a denial can name the command that grants them.

use kafka_protocol::error::ResponseError;

use super::{Client, ClientError};
use crate::login::grant_command;

/// An operation, as `highwater acl` spells it, on a resource.
#[derive(Clone, Copy, Debug)]
pub enum Right<'a> {
    /// An operation on a topic.
    Topic(&'static str, &'a str),
    /// An operation on a group.
    Group(&'static str, &'a str),
    /// An operation on a transactional id.
    Transaction(&'static str, &'a str),
    /// An operation on the cluster.
    Cluster(&'static str),
}

impl<'a> Right<'a> {
    /// The right that a consumer of `topic` in `group` lacks, if the error `code` is a denial.
    pub(super) fn to_consume(group: &'a str, topic: &'a str, code: i16) -> Self {
        match ResponseError::try_from_code(code) {
            Some(ResponseError::TopicAuthorizationFailed) => Self::Topic("read", topic),
            _ => Self::Group("read", group),
        }
    }
}

impl Client {
    /// Converts a response's error code into a result. If the code is a denial, the error names the
    /// command that grants `right`.
    pub(super) fn check(
        &self,
        right: Right<'_>,
        what: impl Into<String>,
        code: i16,
        message: Option<String>,
    ) -> Result<(), ClientError> {
        ClientError::check(what, code, message).map_err(|error| self.needs(right, error))
    }

    /// If `error` is a denial, replaces its message with the command that grants `right`.
    #[must_use]
    pub fn needs(&self, right: Right<'_>, mut error: ClientError) -> ClientError {
        let (operation, resource) = match right {
            Right::Topic(operation, name) => (operation, format!("topic:{name}")),
            Right::Group(operation, name) => (operation, format!("group:{name}")),
            Right::Transaction(operation, id) => (operation, format!("txn:{id}")),
            Right::Cluster(operation) => (operation, "cluster".to_owned()),
        };
        if let ClientError::Rejected { code, message, .. } = &mut error
            && is_denial(*code)
        {
            let command = match &self.in_process {
                Some(it) => grant_command(&it.user, operation, &resource),
                None => self.login.grant_command(operation, &resource),
            };
            *message = Some(format!(
                "the ACLs do not allow it. Unless a deny rule applies, an administrator can allow \
                 it with `{command}`{}",
                self.login.grant_note()
            ));
        }
        error
    }
}

/// Whether `code` is one of the *_AUTHORIZATION_FAILED codes that ACLs cause.
pub(super) fn is_denial(code: i16) -> bool {
    matches!(
        ResponseError::try_from_code(code),
        Some(
            ResponseError::TopicAuthorizationFailed
                | ResponseError::GroupAuthorizationFailed
                | ResponseError::ClusterAuthorizationFailed
                | ResponseError::TransactionalIdAuthorizationFailed
        )
    )
}
