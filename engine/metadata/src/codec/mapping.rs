//! The encoding of the MQTT mapping. The topic histories refer to each distinct list of rules by its
//! index.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_codec::{converted, encoded, fields};
use highwater_types::{Offset, RoutingEpoch, TopicId, TopicIdPartition};

use crate::mapping::{Boundary, Layout, Mapping, Moves, Routing, Rules, TopicHistory, Version};

converted!(Mapping, StoredMapping, to_stored, from_stored);
converted!(Rules, String, Self::to_string, |text| text.parse().ok());

fields!(Routing {
    epoch: RoutingEpoch,
    layout: Layout,
    change: Option<(Layout, Moves)>,
    boundaries: Vec<Boundary>,
});

fields!(Layout {
    rules: Rules,
    counts: BTreeMap<TopicId, u32>,
});

fields!(Moves {
    sources: BTreeSet<Arc<str>>,
    targets: BTreeSet<Arc<str>>,
});

fields!(Boundary {
    moves: Moves,
    ends: BTreeMap<TopicIdPartition, Offset>,
});

encoded! {
    #[derive(PartialEq)]
    pub struct StoredMapping {
        pub routing: Routing,
        /// The lists from index 1 on. Index 0 is the active one.
        pub other_rules: Vec<Rules>,
        pub topics: BTreeMap<TopicId, StoredHistory>,
    }
}

encoded! {
    #[derive(PartialEq)]
    pub struct StoredHistory {
        pub name: Arc<str>,
        pub is_target: bool,
        pub versions: Vec<(u32, Vec<Offset>)>,
    }
}

fn to_stored(mapping: &Mapping) -> StoredMapping {
    let (mut lists, mut topics) = (vec![mapping.routing.layout.rules.clone()], BTreeMap::new());
    for (id, history) in &mapping.topics {
        let versions = history.versions.iter().map(|Version { rules, starts }| {
            let index = lists
                .iter()
                .position(|list| list == rules)
                .unwrap_or_else(|| {
                    lists.push(rules.clone());
                    lists.len() - 1
                });
            (index as u32, starts.clone())
        });
        let stored = StoredHistory {
            name: history.name.clone(),
            is_target: history.is_target,
            versions: versions.collect(),
        };
        topics.insert(*id, stored);
    }
    StoredMapping {
        routing: mapping.routing.clone(),
        other_rules: lists.split_off(1),
        topics,
    }
}

fn from_stored(stored: &StoredMapping) -> Option<Mapping> {
    let lists = Vec::from_iter(
        [&stored.routing.layout.rules]
            .into_iter()
            .chain(&stored.other_rules),
    );
    let version = |(index, starts): &(u32, Vec<Offset>)| {
        Some(Version {
            rules: Rules::clone(lists.get(*index as usize)?),
            starts: starts.clone(),
        })
    };
    let topics = stored.topics.iter().map(|(id, stored)| {
        let versions = stored
            .versions
            .iter()
            .map(version)
            .collect::<Option<Vec<_>>>();
        let history = TopicHistory {
            name: stored.name.clone(),
            is_target: stored.is_target,
            versions: versions.filter(|versions| !versions.is_empty())?,
        };
        Some((*id, Arc::new(history)))
    });
    Some(Mapping {
        routing: stored.routing.clone(),
        topics: topics.collect::<Option<_>>()?,
    })
}
