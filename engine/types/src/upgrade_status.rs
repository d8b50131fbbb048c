//! Decides whether the cluster level can be raised.

use std::fmt;

use crate::{BrokerId, ClusterLevel, LevelRange, Release, plant};

/// The cluster level, and the release of every registered broker and quorum member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpgradeStatus {
    /// The current level.
    pub level: ClusterLevel,
    /// The nodes, sorted by id.
    pub nodes: Vec<NodeRelease>,
}

/// One node of an [`UpgradeStatus`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeRelease {
    /// The node id.
    pub id: BrokerId,
    /// What the registered incarnation reported; `None` for a quorum member that has not registered.
    pub release: Option<Release>,
    /// Whether the broker is fenced. It may then have been given another binary.
    pub is_fenced: bool,
}

/// A node that prevents finalizing a level. The message says what the operator must do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpgradeBlocker {
    /// The node is a quorum member, but has not registered.
    Unregistered(BrokerId),
    /// The broker is fenced.
    Fenced(BrokerId),
    /// The broker supports only these levels.
    Unsupported(BrokerId, LevelRange),
}

impl UpgradeStatus {
    /// The highest level that any node supports; at least the current one.
    #[must_use]
    pub fn target(&self) -> ClusterLevel {
        let releases = self.nodes.iter().filter_map(|node| node.release.as_ref());
        releases.map(|it| it.levels.max).fold(self.level, Ord::max)
    }

    /// The nodes that prevent finalizing `level`.
    #[must_use]
    pub fn blockers(&self, level: ClusterLevel) -> Vec<UpgradeBlocker> {
        self.nodes
            .iter()
            .filter_map(|node| node.blocker(level))
            .collect()
    }
}

impl NodeRelease {
    fn blocker(&self, level: ClusterLevel) -> Option<UpgradeBlocker> {
        let Some(levels) = self.release.as_ref().map(|it| it.levels) else {
            return Some(UpgradeBlocker::Unregistered(self.id));
        };
        if self.is_fenced {
            plant!("finalize-ignores-fenced" => return None);
            return Some(UpgradeBlocker::Fenced(self.id));
        }
        (!levels.contains(level)).then_some(UpgradeBlocker::Unsupported(self.id, levels))
    }
}

impl fmt::Display for UpgradeBlocker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unregistered(id) => {
                write!(
                    f,
                    "node {id} is in the quorum but has not registered: start it or remove it"
                )
            }
            Self::Fenced(id) => {
                write!(
                    f,
                    "broker {id} is fenced: start it with the new release or remove it"
                )
            }
            Self::Unsupported(id, levels) => {
                write!(
                    f,
                    "broker {id} supports at most level {}: upgrade it",
                    levels.max
                )
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unfenced_broker_that_supports_a_level_does_not_block_it() {
        let levels = |max| LevelRange::up_to(ClusterLevel(max));
        let nodes = [
            (Some(3), false),
            (Some(2), false),
            (Some(3), true),
            (None, true),
        ];
        let nodes = (1..).zip(nodes).map(|(id, (max, is_fenced))| NodeRelease {
            id: BrokerId(id),
            release: max.map(levels).map(Release::current),
            is_fenced,
        });
        let status = UpgradeStatus {
            level: ClusterLevel::FIRST,
            nodes: nodes.collect(),
        };
        let expected = [
            UpgradeBlocker::Unsupported(BrokerId(2), levels(2)),
            UpgradeBlocker::Fenced(BrokerId(3)),
            UpgradeBlocker::Unregistered(BrokerId(4)),
        ];
        assert_eq!(status.blockers(status.target()), expected);
    }
}
