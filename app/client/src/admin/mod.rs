//! The administrative operations and the syntax that the command line and the console share.

pub mod acl;
pub mod bridges;
pub mod dead_letters;
pub mod links;
pub mod loss;
pub mod mapping;
pub mod quota;
pub mod reset;
pub mod shared_setting;
pub mod sites;

use std::net::{IpAddr, SocketAddr};

use highwater_metadata::bridges::BridgeError;
use highwater_metadata::mapping::RuleError;
use highwater_sasl::{Mechanism, ScramHash};

use crate::kafka::ClientError;

/// A failed operation of several requests.
#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    /// A request failed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// What the caller has seen of this rule, bridge or other thing is outdated. Nothing changed.
    #[error("{what} {how}, so nothing was changed.")]
    Changed {
        /// The subject of the sentence.
        what: String,
        /// What has happened to it.
        how: &'static str,
    },
    /// The mapping rules would be invalid. Nothing changed.
    #[error(transparent)]
    Rule(#[from] RuleError),
    /// No mapping rule has this filter. Nothing changed.
    #[error(
        "no rule has the filter {0:?}, so nothing was deleted. `highwater map list` shows the rules."
    )]
    UnknownRule(String),
    /// This broker did not apply the new mapping rules in time.
    #[error(
        "the rules were stored, but broker {0} does not apply them: the cluster has no \
         controller, or another command changed them at the same time. Check `highwater map \
         list`."
    )]
    RulesNotApplied(i32),
    /// The definition of a bridge is invalid. Nothing changed.
    #[error(transparent)]
    Bridge(#[from] BridgeError),
    /// A bridge has this name. Nothing changed.
    #[error(
        "bridge {0:?} already exists. Choose another name, or change it with `highwater bridge add --replace`."
    )]
    BridgeExists(String),
    /// The ACLs deny a filter of a bridge. Nothing changed.
    #[error(
        "the bridge runs as {user}, who may not {verb} to {filter}, so it would lose those messages. Allow \
         that with `highwater acl allow`, or add local.user=NAME with a user who may."
    )]
    BridgeDenied {
        /// Its local user.
        user: String,
        /// `publish` or `subscribe`.
        verb: &'static str,
        /// The local filter.
        filter: String,
    },
    /// No bridge has this name. Nothing changed.
    #[error("bridge {0:?} does not exist. `highwater bridge list` shows the bridges.")]
    UnknownBridge(String),
    /// This bridge waits at no rejected message. Nothing changed.
    #[error(
        "bridge {0:?} is not blocked, so nothing was skipped. `highwater bridge list` shows its state."
    )]
    BridgeNotBlocked(String),
    /// Offsets cannot be reset while the group has members.
    #[error(
        "group {group:?} has {count} member{}: stop its consumers first, or their commits would \
         overwrite the reset",
        if *.count == 1 { "" } else { "s" }
    )]
    GroupNotEmpty {
        /// The group id.
        group: String,
        /// The number of members.
        count: usize,
    },
}

/// What a caller has seen of the thing that it changes. In JSON, the field is absent, `null` or the value.
#[derive(Clone, Debug, Default)]
pub enum Expected<T> {
    /// The change applies to whatever there is.
    #[default]
    Anything,
    /// The thing has this value, or does not exist.
    Exactly(Option<T>),
}

impl<'de, T: serde::Deserialize<'de>> serde::Deserialize<'de> for Expected<T> {
    fn deserialize<D: serde::Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        Option::deserialize(input).map(Self::Exactly)
    }
}

impl<T: PartialEq> Expected<T> {
    /// Compares the `present` value of the thing that is called `what`.
    ///
    /// # Errors
    /// [`AdminError::Changed`].
    pub fn check(&self, what: String, present: Option<&T>) -> Result<(), AdminError> {
        let how = match (self, present) {
            (Self::Exactly(None), Some(_)) => "already exists",
            (Self::Exactly(Some(_)), None) => "no longer exists",
            (Self::Exactly(Some(seen)), Some(present)) if seen != present => {
                "was changed meanwhile"
            }
            _ => return Ok(()),
        };
        Err(AdminError::Changed { what, how })
    }
}

/// The name of a user's credential in a list. An imported password hash has 0 iterations.
#[must_use]
pub fn credential_name(hash: ScramHash, iterations: i32) -> &'static str {
    match iterations {
        0 => "imported",
        _ => Mechanism::Scram(hash).name(),
    }
}

/// Parses `NAME` or `User:NAME`.
pub fn user_name(text: &str) -> Result<String, &'static str> {
    match text.strip_prefix("User:").unwrap_or(text) {
        "" => Err("expected a user name"),
        name => Ok(name.to_owned()),
    }
}

/// Parses `IP` or `IP:PORT`.
pub fn address(text: &str) -> Result<(IpAddr, Option<u16>), &'static str> {
    let with_port = text
        .parse()
        .map(|it: SocketAddr| (it.ip(), Some(it.port())));
    with_port
        .or_else(|_| text.parse().map(|ip| (ip, None)))
        .map_err(|_| "expected an IP address, optionally with a port")
}
