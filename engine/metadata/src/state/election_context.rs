//! The inputs to a leader election: the status of the brokers, and the topic's settings.

use highwater_types::BrokerId;

use super::Topic;

/// The inputs to an election, other than the partition's state.
#[derive(Clone, Copy)]
pub struct ElectionContext<'a> {
    /// Returns a broker's status.
    pub broker_status: StatusOf<'a>,
    /// Returns a topic's effective settings on the controller.
    pub topic_config: &'a dyn Fn(&Topic) -> ElectionConfig,
}

/// Returns a broker's status.
pub type StatusOf<'a> = &'a dyn Fn(BrokerId) -> BrokerStatus;

/// The settings of a topic that affect its elections, ISR and ELR.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ElectionConfig {
    /// `min.insync.replicas`.
    pub min_isr: usize,
    /// `unclean.leader.election.enable`.
    pub allows_unclean_election: bool,
    /// Whether records are acknowledged before they are fsynced (`durability=replicated`).
    pub acks_before_fsync: bool,
}

#[cfg(test)]
impl ElectionConfig {
    /// With `durability=fsync`, and without unclean elections.
    pub(super) fn clean(min_isr: usize) -> Self {
        Self {
            min_isr,
            allows_unclean_election: false,
            acks_before_fsync: false,
        }
    }

    /// With `durability=fsync` and unclean elections.
    pub(super) fn unclean(min_isr: usize) -> Self {
        Self {
            allows_unclean_election: true,
            ..Self::clean(min_isr)
        }
    }
}

/// The controller's view of a broker, for elections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrokerStatus {
    /// Alive and caught up.
    Live,
    /// Alive, but its disk is slow or full. It leads only where no live broker can.
    Degraded,
    /// Alive, but drained by an operator so that other brokers lead. Its replicas stay in the ISR.
    Drained,
    /// In controlled shutdown, or its disk hangs. Other brokers should lead.
    Leaving,
    /// Not fenced, but without a recent heartbeat to this controller. It may or may not be alive.
    Unresponsive,
    /// Fenced or not registered.
    Fenced,
}

impl BrokerStatus {
    /// Whether the broker is alive and not shutting down, so that it may be in an ISR.
    pub(super) fn is_active(self) -> bool {
        matches!(self, Self::Live | Self::Degraded | Self::Drained)
    }

    /// Whether the broker is known to be alive, even if it is shutting down.
    pub(super) fn is_alive(self) -> bool {
        self.is_active() || self == Self::Leaving
    }
}
