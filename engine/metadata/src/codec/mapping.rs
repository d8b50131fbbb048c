//! The encoding of the MQTT mapping. Each distinct list of rules is written once.

use std::sync::Arc;

use bytes::{Buf, BufMut};
use highwater_types::{RoutingEpoch, TopicIdPartition};

use super::{flag, offset, put_text, text, topic_id};
use crate::mapping::{Boundary, Layout, Mapping, Moves, Routing, Rules, TopicHistory, Version};

pub(super) fn put_mapping(mapping: &Mapping, out: &mut Vec<u8>) {
    let (mut lists, mut topics) = (vec![mapping.rules()], Vec::new());
    topics.put_u32(mapping.topics.len() as u32);
    for (id, history) in &mapping.topics {
        topics.put_slice(&id.0);
        put_text(&history.name, &mut topics);
        topics.put_u8(u8::from(history.is_target));
        topics.put_u32(history.versions.len() as u32);
        for Version { rules, starts } in &history.versions {
            let index = lists.iter().position(|it| *it == rules).unwrap_or_else(|| {
                lists.push(rules);
                lists.len() - 1
            });
            topics.put_u32(index as u32);
            topics.put_u32(starts.len() as u32);
            starts.iter().for_each(|start| topics.put_u64(start.0));
        }
    }
    out.put_u32(lists.len() as u32);
    lists.iter().for_each(|it| put_text(&it.to_string(), out));
    out.put_slice(&topics);
    put_routing(&mapping.routing, out);
}

fn put_routing(routing: &Routing, out: &mut Vec<u8>) {
    out.put_u32(routing.epoch.0);
    put_counts(&routing.layout, out);
    out.put_u8(u8::from(routing.change.is_some()));
    if let Some((previous, moves)) = &routing.change {
        put_text(&previous.rules.to_string(), out);
        put_counts(previous, out);
        put_moves(moves, out);
    }
    out.put_u32(routing.boundaries.len() as u32);
    for Boundary { moves, ends } in &routing.boundaries {
        put_moves(moves, out);
        out.put_u32(ends.len() as u32);
        for (key, end) in ends {
            out.put_slice(&key.topic.0);
            out.put_u32(key.partition);
            out.put_u64(end.0);
        }
    }
}

fn put_counts(layout: &Layout, out: &mut Vec<u8>) {
    out.put_u32(layout.counts.len() as u32);
    for (id, count) in &layout.counts {
        out.put_slice(&id.0);
        out.put_u32(*count);
    }
}

fn put_moves(moves: &Moves, out: &mut Vec<u8>) {
    for names in [&moves.sources, &moves.targets] {
        out.put_u32(names.len() as u32);
        names.iter().for_each(|name| put_text(name, out));
    }
}

/// Accepts only the bytes that [`put_mapping`] writes: no duplicates, and rules in canonical form.
pub(super) fn mapping(input: &mut &[u8]) -> Option<Mapping> {
    let (before, mut encoded) = (*input, Vec::new());
    let mapping = fields(input)?;
    put_mapping(&mapping, &mut encoded);
    (encoded == before[..before.len() - input.len()]).then_some(mapping)
}

fn fields(input: &mut &[u8]) -> Option<Mapping> {
    let lists: Vec<Rules> = list(input, |input| text(input)?.parse().ok())?;
    let version = |input: &mut &[u8]| {
        Some(Version {
            rules: lists.get(input.try_get_u32().ok()? as usize)?.clone(),
            starts: list(input, offset)?,
        })
    };
    let topics = list(input, |input| {
        let id = topic_id(input)?;
        let history = TopicHistory {
            name: text(input)?.into(),
            is_target: flag(input)?,
            versions: list(input, version).filter(|it| !it.is_empty())?,
        };
        Some((id, Arc::new(history)))
    })?;
    Some(Mapping {
        routing: routing(lists.first()?.clone(), input)?,
        topics: topics.into_iter().collect(),
    })
}

fn routing(rules: Rules, input: &mut &[u8]) -> Option<Routing> {
    let end = |input: &mut &[u8]| {
        let key = TopicIdPartition::new(topic_id(input)?, input.try_get_u32().ok()?);
        Some((key, offset(input)?))
    };
    Some(Routing {
        epoch: RoutingEpoch(input.try_get_u32().ok()?),
        layout: layout(rules, input)?,
        change: if flag(input)? {
            Some((layout(text(input)?.parse().ok()?, input)?, moves(input)?))
        } else {
            None
        },
        boundaries: list(input, |input| {
            Some(Boundary {
                moves: moves(input)?,
                ends: list(input, end)?.into_iter().collect(),
            })
        })?,
    })
}

fn layout(rules: Rules, input: &mut &[u8]) -> Option<Layout> {
    let counts = list(input, |input| {
        Some((topic_id(input)?, input.try_get_u32().ok()?))
    })?;
    let counts = counts.into_iter().collect();
    Some(Layout { rules, counts })
}

fn moves(input: &mut &[u8]) -> Option<Moves> {
    let mut names = || {
        Some(
            list(input, |input| text(input).map(Arc::<str>::from))?
                .into_iter()
                .collect(),
        )
    };
    Some(Moves {
        sources: names()?,
        targets: names()?,
    })
}

/// Decodes `count u32 | item*`. The count alone allocates nothing.
fn list<T>(input: &mut &[u8], item: impl Fn(&mut &[u8]) -> Option<T>) -> Option<Vec<T>> {
    let count = input.try_get_u32().ok()?;
    (0..count).map(|_| item(input)).collect()
}
