//! Cluster bootstrap: a node with an empty data directory joins its cluster or creates one (ADR
//! 13).
//!
//! One cluster must never split into two. So a node with a node list bootstraps a cluster only if
//! it is first in the list, all other listed nodes report empty data directories, and no member of
//! an existing cluster has connected to any of them. Such a member may have joined later, so that
//! no list names it, and may hold the only remaining data. All other nodes wait for a cluster and
//! ask to be added to its quorum.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_protocol_peer::{Discover, Discovered, PeerRejection};
use highwater_runtime::{LogLimiter, Runtime, info, interval, warn};
use highwater_types::{BrokerId, ClusterLevel, LevelRange};

use crate::base::config::ClusterConfig;
use crate::base::peer::{Peers, is_loopback_address};

/// Timeout for a [`Discover`] request.
pub(super) const DISCOVER_TIMEOUT: Duration = Duration::from_secs(1);

/// How long nodes that start together may take to discover each other before a missing node is
/// logged.
pub(super) const STARTUP_GRACE: Duration = Duration::from_secs(2);

/// A cluster member reconnects to an unreachable member within this time: one connection attempt
/// plus the backoff.
const RECONNECT_WINDOW: Duration = Duration::from_secs(5);

/// What a node with an empty data directory does at startup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BootstrapAction {
    /// Create a new cluster, whose initial nodes all support this level.
    Create(ClusterLevel),
    /// Ask to be added to an existing quorum.
    Join,
    /// Do not start: members of a cluster treat this node as a member, but the nodes in its list
    /// have no cluster.
    Abort,
}

/// Polls the other nodes until it is clear whether a cluster exists.
pub(crate) async fn discover_cluster(
    runtime: &Runtime,
    me: BrokerId,
    supported: LevelRange,
    config: &ClusterConfig,
    peers: &Peers,
) -> BootstrapAction {
    let others = || config.nodes.iter().filter(|(node, _)| *node != me);
    if others().next().is_none() {
        return discover_without_peers(runtime, supported, peers).await;
    }
    let is_first = config.nodes.first().is_some_and(|(node, _)| *node == me);
    let is_local = others().all(|(_, address)| is_loopback_address(address));
    let pause = if is_local {
        Duration::ZERO
    } else {
        RECONNECT_WINDOW
    };
    let began = runtime.mono();
    let mut wait_logs: BTreeMap<BrokerId, LogLimiter> = BTreeMap::new();
    let mut empty_timer = ConditionTimer::default();
    let mut expected_timer = ConditionTimer::default();
    loop {
        let is_late = runtime.mono() >= began + STARTUP_GRACE;
        let mut all_empty = true;
        // A member of an existing cluster has connected to one of the listed nodes.
        let mut is_expected = peers.is_expected_member();
        let mut level = supported.max;
        for (node, address) in others() {
            match peers.call_at(address, Discover {}, DISCOVER_TIMEOUT).await {
                Ok(Ok(Discovered {
                    cluster: Some(_), ..
                })) => return BootstrapAction::Join,
                Ok(Ok(Discovered {
                    cluster: None,
                    levels,
                    ..
                })) => level = levels.max.clamp(supported.min, level),
                Ok(Err(PeerRejection::Impossible(_))) => is_expected = true,
                // That node is starting and has metadata: it will soon report its cluster.
                Ok(Err(_)) => all_empty = false,
                Err(error) => {
                    all_empty = false;
                    if is_late && wait_logs.entry(*node).or_default().allows(runtime.mono()) {
                        warn!(runtime, broker = node.0, "waiting for node {node}: {error}");
                    }
                }
            }
        }
        let now = runtime.mono();
        // Members of a newly bootstrapped cluster connect to this node too. A listed node then soon
        // reports that cluster, so wait before aborting.
        if expected_timer.observe(all_empty && is_expected, now) >= RECONNECT_WINDOW {
            return BootstrapAction::Abort;
        }
        let is_empty = all_empty && !is_expected;
        if empty_timer.observe(is_empty, now) >= pause && is_empty && is_first {
            return BootstrapAction::Create(level);
        }
        runtime.sleep(interval::POLL).await;
    }
}

/// A node without a list of other nodes bootstraps a cluster, unless a member of a cluster connects
/// to it: it then belonged to that cluster before it lost its disk.
async fn discover_without_peers(
    runtime: &Runtime,
    supported: LevelRange,
    peers: &Peers,
) -> BootstrapAction {
    info!(
        runtime,
        "the data directory is empty: waiting {} seconds in case an existing cluster contacts this \
         node",
        RECONNECT_WINDOW.as_secs()
    );
    let until = runtime.mono() + RECONNECT_WINDOW;
    while runtime.mono() < until {
        if peers.is_expected_member() {
            return BootstrapAction::Abort;
        }
        runtime.sleep(interval::POLL).await;
    }
    BootstrapAction::Create(supported.max)
}

/// Measures for how long a condition has held without interruption.
#[derive(Default)]
struct ConditionTimer {
    since: Option<Duration>,
}

impl ConditionTimer {
    /// Records whether the condition holds at `now`, and returns for how long it has.
    fn observe(&mut self, holds: bool, now: Duration) -> Duration {
        if !holds {
            self.since = None;
            return Duration::ZERO;
        }
        now - *self.since.get_or_insert(now)
    }
}
