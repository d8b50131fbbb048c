//! The encoding of a rebalance.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut};
use highwater_types::{RebalancePhase, TopicIdPartition};

use super::{brokers, flag, put_brokers, topic_id};
use crate::rebalance::{Amount, Move, Rebalance, RebalanceGoal};

/// The phases, by their code.
const PHASES: [RebalancePhase; 5] = [
    RebalancePhase::MovingReplicas,
    RebalancePhase::RemovingBrokers,
    RebalancePhase::ElectingLeaders,
    RebalancePhase::Completed,
    RebalancePhase::Cancelled,
];

pub(super) fn put_rebalance(rebalance: &Rebalance, out: &mut Vec<u8>) {
    let phase = PHASES.iter().position(|it| *it == rebalance.phase);
    out.put_u64(rebalance.id);
    out.put_u8(phase.expect("every phase has a code") as u8);
    put_brokers(&rebalance.goal.decommission, out);
    out.put_u64(rebalance.goal.throttle.unwrap_or(0));
    out.put_u8(rebalance.goal.is_automatic.into());
    out.put_i64(rebalance.started_ms);
    for amount in [rebalance.done, rebalance.total] {
        out.put_u64(amount.moves);
        out.put_u64(amount.bytes);
    }
    out.put_u16(u16::try_from(rebalance.moving.len()).expect("few moves are in progress"));
    for one in rebalance.moving.values() {
        out.put_slice(&one.partition.topic.0);
        out.put_u32(one.partition.partition);
        put_brokers(&one.from, out);
        put_brokers(&one.to, out);
        out.put_u64(one.bytes);
    }
}

pub(super) fn rebalance(input: &mut &[u8]) -> Option<Rebalance> {
    Some(Rebalance {
        id: input.try_get_u64().ok()?,
        phase: *PHASES.get(usize::from(input.try_get_u8().ok()?))?,
        goal: RebalanceGoal {
            decommission: brokers(input)?,
            throttle: Some(input.try_get_u64().ok()?).filter(|it| *it > 0),
            is_automatic: flag(input)?,
        },
        started_ms: input.try_get_i64().ok()?,
        done: amount(input)?,
        total: amount(input)?,
        moving: moves(input)?,
    })
}

fn amount(input: &mut &[u8]) -> Option<Amount> {
    Some(Amount {
        moves: input.try_get_u64().ok()?,
        bytes: input.try_get_u64().ok()?,
    })
}

/// Decodes the moves, which must be sorted by partition.
fn moves(input: &mut &[u8]) -> Option<BTreeMap<TopicIdPartition, Move>> {
    let mut moves = BTreeMap::new();
    for _ in 0..input.try_get_u16().ok()? {
        let partition = TopicIdPartition::new(topic_id(input)?, input.try_get_u32().ok()?);
        if moves.keys().next_back() >= Some(&partition) {
            return None;
        }
        let (from, to, bytes) = (brokers(input)?, brokers(input)?, input.try_get_u64().ok()?);
        moves.insert(
            partition,
            Move {
                partition,
                from,
                to,
                bytes,
            },
        );
    }
    Some(moves)
}
