//! What the user of a request may do.

use highwater_broker::Security;
use highwater_metadata::acl::{
    Authorizer, CLUSTER_NAME, Decision, Identity, Operation, ResourceType,
};
use highwater_server::browser::authorize;

use crate::Changes;
use crate::error::{Code, Result};

/// The rights of one user.
pub(crate) trait Rights {
    /// Whether the user may read `subject`. Any allowed operation on it implies that, unless an ACL denies it.
    fn sees(&self, subject: &str) -> bool;

    /// Checks `operation` on `subject`, or else on the cluster, and logs a denial.
    fn require(&self, operation: Operation, subject: Option<&str>) -> Result<()>;
}

/// The rights that the ACLs give.
pub(crate) struct AclRights<'a> {
    security: &'a Security,
    authorizer: Authorizer,
    who: &'a Identity,
}

impl<'a> AclRights<'a> {
    pub(crate) fn new(security: &'a Security, who: &'a Identity) -> Self {
        Self {
            authorizer: security.authorizer(),
            security,
            who,
        }
    }

    fn decide(&self, operation: Operation, subject: &str) -> Decision<'_> {
        let kind = ResourceType::Subject;
        self.authorizer
            .authorize(self.who, operation, kind, subject)
    }

    /// The operation that decides whether the user reads `subject`. Every allowed operation implies DESCRIBE,
    /// but a deny of READ does not deny it.
    fn reading(&self, subject: &str) -> Operation {
        match self.decide(Operation::Read, subject) {
            decision @ Decision::By(_) if !decision.is_allowed() => Operation::Read,
            _ => Operation::Describe,
        }
    }
}

impl Rights for AclRights<'_> {
    fn sees(&self, subject: &str) -> bool {
        self.decide(self.reading(subject), subject).is_allowed()
    }

    fn require(&self, operation: Operation, subject: Option<&str>) -> Result<()> {
        let resource = subject.map_or((ResourceType::Cluster, CLUSTER_NAME), |subject| {
            (ResourceType::Subject, subject)
        });
        let operation = match (operation, subject) {
            (Operation::Read, Some(subject)) => self.reading(subject),
            _ => operation,
        };
        let allowed = authorize(self.security, self.who, operation, resource);
        allowed.map_err(|denied| Code::Denied.because(denied.to_string()))
    }
}

impl Changes {
    /// Checks that the listener allows a change that needs `self`, where it allows `allowed`.
    pub(crate) fn require(self, allowed: Self) -> Result<()> {
        let why = match (self, allowed) {
            _ if self <= allowed => return Ok(()),
            (_, Self::None) => "This listener is read-only (console.mode=read).",
            _ => {
                "On this listener, this client may only register schemas. Use `highwater schema`, or \
                  start the broker with console.mode=admin."
            }
        };
        Err(Code::Denied.because(why))
    }
}
