//! The addresses and the state of a broker at the end of its startup.

use highwater_broker::{Broker, StartReport};
use highwater_metadata::settings::MemorySettings;
use highwater_types::{BrokerId, ClusterLevel};

use crate::Bound;
use crate::members::{self, Members};

/// Describes a broker as of the moment when it began to serve.
#[derive(Debug)]
pub struct NodeInfo {
    /// The client listeners, with their addresses.
    pub bound: Bound,
    /// The cluster id.
    pub cluster_id: String,
    /// The committed cluster level.
    pub level: ClusterLevel,
    /// The result of recovery.
    pub report: StartReport,
    /// The state of authentication and authorization.
    pub access: AccessInfo,
    /// The retention budget in bytes; `None` for no limit.
    pub retention_budget: Option<u64>,
    /// The memory limit and the thread count.
    pub memory: MemorySettings,
    /// `None` for a single-node broker.
    pub cluster: Option<ClusterInfo>,
}

/// Whether a broker has users and enforces ACLs.
#[derive(Clone, Copy, Debug)]
pub struct AccessInfo {
    /// ACLs are enforced.
    pub has_authorizer: bool,
    /// A resource that no ACL names is open to everyone.
    pub allows_unprotected: bool,
    /// The cluster has an ACL.
    pub has_acls: bool,
    /// The cluster has a user with a password.
    pub has_users: bool,
}

/// A broker's view of its cluster.
#[derive(Clone, Debug)]
pub struct ClusterInfo {
    /// This broker's id.
    pub id: BrokerId,
    /// This broker's inter-broker address; empty if it is not registered.
    pub address: String,
    /// The registered brokers.
    pub brokers: Vec<BrokerId>,
    /// The controller, if one is known.
    pub controller: Option<BrokerId>,
    /// The cluster spans a network, but this broker advertises only loopback addresses.
    pub is_unreachable_remotely: bool,
}

impl NodeInfo {
    pub(crate) fn new(
        broker: &Broker,
        members: Option<&Members>,
        bound: Bound,
        report: StartReport,
    ) -> Self {
        let (state, settings) = (broker.metadata().state(), broker.settings());
        let security = &settings.security;
        let users = state.users().unwrap_or(&security.initial_users);
        let access = AccessInfo {
            has_authorizer: security.has_authorizer,
            allows_unprotected: security.allows_unprotected,
            has_acls: state.acls().iter().next().is_some(),
            has_users: users.names().next().is_some(),
        };
        let endpoints = bound.endpoints();
        let is_local = endpoints.iter().all(|it| members::is_loopback(&it.host));
        let cluster = members.map(|members| ClusterInfo {
            id: members.me(),
            address: state
                .broker(members.me())
                .map_or("", |own| &own.address)
                .to_owned(),
            brokers: state.brokers().map(|one| one.id).collect(),
            controller: broker.metadata().controller(),
            is_unreachable_remotely: members.is_on_a_network() && is_local,
        });
        let cluster_id = state.cluster_id().to_string();
        Self {
            bound,
            cluster_id,
            level: state.level(),
            report,
            access,
            retention_budget: highwater_broker::RetentionBudget::bytes(broker.runtime(), &settings),
            memory: settings.memory,
            cluster,
        }
    }
}
