//! Access control lists for both client protocols. The design is in ADR 25.
//!
//! An [`Acl`] allows or denies one operation on some resources. [`Acls`] stores and indexes them,
//! and [`Authorizer`] decides. Source: KIP-11, KIP-290 (prefixes) and KIP-801.

mod author;
mod authorizer;
mod binding;
mod client_id;
mod filter;
mod index;
mod placeholders;
#[cfg(test)]
mod tests;

pub use author::Author;
pub use authorizer::{Authorizer, Decision, HookLogin, Identity, MqttAclMode};
pub use binding::{
    Acl, AclError, CLUSTER_NAME, Operation, PatternType, Permission, ResourceType, cidr_block,
};
pub use filter::{AclFilter, PatternFilter};
pub use index::{Acls, CERTIFICATES};
