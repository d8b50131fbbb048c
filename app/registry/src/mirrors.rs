//! Decides whether the schema id in a record is one of this registry.
//!
//! The records of a mirrored topic have the ids of another cluster's registry. They are this registry's
//! only if `_schemas` is mirrored from that cluster, or if the topic's own subject has the id here.

use std::collections::BTreeMap;

use highwater_metadata::MetadataState;
use highwater_types::SCHEMAS_TOPIC;

use crate::api::Reply;
use crate::error::{Code, Result};
use crate::state::State;

/// Handles the decoder's `/usable?id=ID`, with a `topic` or an MQTT `name`; `None` for another `target`.
/// The reply says whether all ids are usable in all topics, so that the decoder need not ask again.
pub(crate) fn check(
    metadata: &MetadataState,
    state: &State,
    target: &str,
) -> Option<Result<Reply>> {
    let query = form_urlencoded::parse(target.strip_prefix("/usable?")?.as_bytes());
    let query = BTreeMap::from_iter(query);
    let id: u32 = query.get("id")?.parse().ok()?;
    let links = metadata.links();
    let own_source = metadata.topic(SCHEMAS_TOPIC).and_then(|topic| {
        let link = links.get(links.mirror(topic.id)?.link)?;
        link.remote_cluster_id.as_ref()
    });
    let mut foreign = links
        .iter()
        .filter(|link| link.remote_cluster_id.as_ref() != own_source)
        .flat_map(|link| links.mirrors_of(link.id))
        .filter_map(|(topic, _)| metadata.topic_by_id(topic))
        .peekable();
    let is_usable_everywhere = foreign.peek().is_none();
    let has_id = |topic: &str, part: &str| {
        let versions = state.subjects.get(&format!("{topic}-{part}"));
        versions.is_some_and(|versions| versions.values().any(|version| version.id == id))
    };
    let is_refused = foreign.any(|topic| {
        let has_record = match query.get("name") {
            Some(name) => {
                (metadata.mapping().history(topic)).is_some_and(|history| history.may_match(name))
            }
            None => query.get("topic").is_some_and(|name| **name == *topic.name),
        };
        has_record && !has_id(&topic.name, "key") && !has_id(&topic.name, "value")
    });
    let why = "A link mirrors this topic from another cluster, in whose registry the id may mean another schema. \
               Mirror _schemas too, or import the schema under the subject of this topic.";
    if is_refused {
        return Some(Err(Code::NoSuchSchema.because(why)));
    }
    Some(Ok(Reply::of(is_usable_everywhere).lasting()))
}
