//! One record of the audit log. The fields are in `docs/operators/security-reference.md`.

use std::fmt;

use highwater_metadata::acl::Identity;
use highwater_metadata::settings::Interface;
use highwater_runtime::{Runtime, log_event};
use serde::Serialize;

/// The maximum length of a name or a reason, in bytes.
pub(super) const TEXT_BYTES_MAX: usize = 512;

/// The kinds of records. Each has its own target, queues and partition, so that a flood of one kind
/// displaces no record of another. The number is the partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Category {
    /// A change that has or may have taken effect.
    Change = 0,
    /// An operation that the ACLs denied, or a change that was rejected.
    Denial = 1,
    /// A login.
    Login = 2,
    /// A change by a principal that has exceeded its hourly volume of changes.
    Bulk = 3,
}

impl Category {
    /// All categories, ordered by partition.
    pub const ALL: [Self; 4] = [Self::Change, Self::Denial, Self::Login, Self::Bulk];

    /// The target of the log events.
    #[must_use]
    pub const fn target(self) -> &'static str {
        match self {
            Self::Change => "audit::change",
            Self::Denial => "audit::denial",
            Self::Login => "audit::login",
            Self::Bulk => "audit::bulk",
        }
    }
}

/// A text that does not apply or is not known is empty.
#[derive(Debug, Default, Serialize)]
pub(super) struct Record<'a> {
    pub time: i64,
    pub broker: i32,
    pub sequence: u64,
    pub principal: &'a str,
    pub client_address: String,
    pub interface: &'static str,
    pub listener: &'a str,
    pub action: &'a str,
    pub resource: &'a str,
    pub details: &'a str,
    pub outcome: &'static str,
    pub reason: &'a str,
    pub suppressed: u64,
}

impl<'a> Record<'a> {
    /// A record about the client `who`.
    pub fn of(who: &'a Identity) -> Self {
        Self {
            principal: who.principal(),
            ..Self::from_client(who.host, who.interface.as_ref())
        }
    }

    /// A record about a client that has not logged in.
    pub fn from_client(host: std::net::IpAddr, interface: Option<&'a Interface>) -> Self {
        Self {
            client_address: host.to_canonical().to_string(),
            interface: interface.map_or("", |interface| interface.protocol.label()),
            listener: interface.map_or("", |interface| &interface.listener),
            ..Self::default()
        }
    }

    /// Emits the log event. Every text is quoted, so that a client cannot forge a field.
    pub fn log(&self, runtime: &Runtime, category: Category) {
        macro_rules! emit {
            ($level:ident, $category:ident) => {
                log_event!(
                    $level, Category::$category.target(), runtime, []
                    sequence = self.sequence,
                    principal = self.principal,
                    client_address = self.client_address.as_str(),
                    interface = self.interface,
                    listener = self.listener,
                    action = self.action,
                    resource = self.resource,
                    details = self.details,
                    outcome = self.outcome,
                    reason = self.reason,
                    suppressed = self.suppressed,
                    "{}", self.message(category)
                )
            };
        }
        match category {
            Category::Change => emit!(INFO, Change),
            Category::Denial => emit!(INFO, Denial),
            Category::Login if self.outcome == "success" => emit!(INFO, Login),
            Category::Login => emit!(WARN, Login),
            Category::Bulk => emit!(INFO, Bulk),
        }
    }

    fn message(&self, category: Category) -> impl fmt::Display {
        let Self {
            action,
            resource,
            outcome,
            ..
        } = self;
        fmt::from_fn(move |f| match (category, *outcome) {
            (_, "suppressed") => write!(f, "suppressed {} records", self.suppressed),
            (Category::Login, "success") => {
                write!(f, "login from {} succeeded", self.client_address)
            }
            (Category::Login, _) => write!(f, "login from {} failed", self.client_address),
            (_, "denied") => write!(f, "denied {action} on {resource:?}"),
            _ => write!(f, "{action} on {resource:?}: {outcome}"),
        })
    }
}

/// The first `bytes_max` bytes of `text`.
pub(super) fn shortened(text: &str, bytes_max: usize) -> &str {
    &text[..text.floor_char_boundary(bytes_max)]
}
