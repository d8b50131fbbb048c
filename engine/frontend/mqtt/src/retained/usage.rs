//! How much of `mqtt.max.retained.bytes` each principal holds. Each record of `__mqtt_retained` names
//! its publisher, so a new leader arrives at the same amounts.

use std::collections::BTreeMap;

use highwater_types::{Principal, Resource, ShareExceeded, Shares};

use crate::mapping::Message;

const RETAINED_BYTES: Resource = Resource {
    name: "mqtt_retained_bytes",
    limit: "mqtt.max.retained.bytes",
};
/// Costs are multiples of this, so that a slightly longer value of a name is rarely growth.
const COST_UNIT: usize = 1 << 10;
/// A reservation outlasts the retries of its publish.
const RESERVATION_MS: u64 = 40_000;

/// What one message counts, and for whom.
#[derive(Debug)]
pub(super) struct Holding {
    pub(super) owner: Principal,
    pub(super) cost: usize,
}

/// The retained messages, and those that are admitted but not copied yet.
#[derive(Debug)]
pub(super) struct RetainedUsage {
    shares: Shares,
    /// The growth of each topic name, and the monotonic time in ms until which it is reserved.
    reserved: BTreeMap<Box<str>, (Holding, u64)>,
}

/// The cost of a message. Its name weighs more, because the index keeps that in memory.
pub(super) fn cost(name_len: usize, other_len: usize) -> usize {
    (256 + 6 * name_len + other_len).next_multiple_of(COST_UNIT)
}

/// The [`cost`] of `message`, without the parts that depend on its publisher.
pub(super) fn cost_of(message: &Message<'_>) -> usize {
    let fields = &message.fields;
    let texts = [
        fields.content_type,
        fields.response_topic,
        fields.correlation_data,
    ];
    let texts = texts.into_iter().flatten().map(<[u8]>::len);
    let headers = message
        .user_headers()
        .map(|(name, value)| 2 + name.len() + value.map_or(0, <[u8]>::len));
    cost(
        message.topic.len(),
        message.payload.len() + texts.chain(headers).sum::<usize>(),
    )
}

impl Holding {
    pub(super) fn of(message: &Message<'_>) -> Self {
        let user = message.fields.user.and_then(|it| str::from_utf8(it).ok());
        Self {
            owner: Principal::user(user.unwrap_or(Principal::ANONYMOUS)),
            cost: cost_of(message),
        }
    }
}

impl Default for RetainedUsage {
    fn default() -> Self {
        Self {
            shares: Shares::new(RETAINED_BYTES),
            reserved: BTreeMap::new(),
        }
    }
}

impl RetainedUsage {
    pub(super) fn used(&self) -> usize {
        self.shares.used()
    }

    /// Replaces what is `held` for `name`, and its reservation, whatever the limit.
    pub(super) fn replace(&mut self, name: &str, held: &mut Option<Holding>, new: Option<Holding>) {
        if new.is_some()
            && let Some((reserved, _)) = self.reserved.remove(name)
        {
            self.shares.sub(&reserved.owner, reserved.cost);
        }
        if let (Some(old), Some(new)) = (&*held, &new)
            && (&old.owner, old.cost) == (&new.owner, new.cost)
        {
            return;
        }
        let new = new.map(|it| self.add(it));
        if let Some(old) = std::mem::replace(held, new) {
            self.shares.sub(&old.owner, old.cost);
        }
    }

    /// Reserves room for `name` to grow by `growth` beyond its current message. An empty name only
    /// asks whether there is room.
    pub(super) fn reserve(
        &mut self,
        name: &str,
        growth: Holding,
        limit: usize,
        mono_ms: u64,
    ) -> Result<(), ShareExceeded> {
        let reserved = self.reserved.get(name).map_or(0, |it| it.0.cost);
        if growth.cost > reserved {
            self.shares
                .admit_after_overshoot(&growth.owner, growth.cost - reserved, limit)?;
            if name.is_empty() {
                return Ok(());
            }
            let new = (self.add(growth), mono_ms + RESERVATION_MS);
            if let Some((old, _)) = self.reserved.insert(name.into(), new) {
                self.shares.sub(&old.owner, old.cost);
            }
        }
        Ok(())
    }

    /// Releases the reservations whose messages have not arrived.
    pub(super) fn expire(&mut self, mono_ms: u64) {
        for (_, (it, _)) in self.reserved.extract_if(.., |_, it| it.1 <= mono_ms) {
            self.shares.sub(&it.owner, it.cost);
        }
    }

    fn add(&mut self, Holding { owner, cost }: Holding) -> Holding {
        self.shares.add(&owner, cost);
        Holding {
            owner: self.shares.intern(&owner),
            cost,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reservation_counts_until_its_message_arrives_or_it_expires() {
        let holding = || Holding {
            owner: Principal::anonymous(),
            cost: 10,
        };
        let (mut usage, mut held) = (RetainedUsage::default(), None);
        let admitted =
            ["a", "b", "a", "c"].map(|name| usage.reserve(name, holding(), 20, 0).is_ok());
        assert_eq!(admitted, [true, true, true, false]);
        usage.replace("a", &mut held, Some(holding()));
        assert_eq!(usage.used(), 20);
        usage.expire(RESERVATION_MS);
        assert_eq!(usage.used(), 10);
        usage.replace("a", &mut held, None);
        assert_eq!(usage.used(), 0);
    }
}
