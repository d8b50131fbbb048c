//! How much disk space and memory the retained messages of each principal take. Each record of
//! `__mqtt_retained` names its publisher, so a new leader arrives at the same amounts.

use std::collections::BTreeMap;

use highwater_broker::Broker;
use highwater_runtime::{MemoryAccount, Table};
use highwater_types::{FairUsage, Growth, LimitExceeded, MemoryKind, Principal, Resource};

use crate::mapping::Message;

const RETAINED_BYTES: Resource = Resource {
    name: "mqtt_retained_bytes",
    limit: "mqtt.max.retained.bytes",
};
/// The [`cost`] of a message is at least this many times its [`memory_len`].
const COST_PER_MEMORY_BYTE: usize = 2;
/// Costs are multiples of this, so that a slightly longer value of a name is rarely growth.
const COST_UNIT: usize = 1 << 10;
/// A reservation outlasts the retries of its publish.
const RESERVATION_MS: u64 = 40_000;

/// The limit on the sum of [`cost`], and the [`memory_len`] that brokers may admit without asking.
#[derive(Clone, Copy, Debug)]
pub(super) struct RetainedLimits {
    disk: usize,
    memory: usize,
}

impl RetainedLimits {
    /// The limits without `mqtt.max.retained.bytes`. Costs a system call.
    pub(super) fn defaults(broker: &Broker) -> Self {
        let volume = broker.runtime().disk().volume().total_bytes.unwrap_or(0);
        Self {
            disk: (volume / 8).max(1 << 30) as usize,
            memory: broker.limit_monitor().memory().state_limit() / 16,
        }
    }

    /// These defaults with the current settings.
    pub(super) fn current(self, broker: &Broker) -> Self {
        let set = broker.settings().mqtt_retained_bytes_max;
        Self {
            disk: set.map_or(self.disk, |it| it as usize),
            ..self
        }
    }

    /// Messages of this total cost fit into both limits.
    pub(super) fn cost(self) -> usize {
        self.disk
            .min(self.memory.saturating_mul(COST_PER_MEMORY_BYTE))
    }
}

/// What one message counts, and for whom.
#[derive(Debug)]
pub(super) struct Holding {
    pub(super) owner: Principal,
    pub(super) cost: usize,
}

/// The retained messages, and those that are admitted but not copied yet.
#[derive(Debug)]
pub(super) struct RetainedUsage {
    usage: FairUsage,
    names: Table,
    /// The growth of each topic name, and the monotonic time in ms until which it is reserved.
    reserved: BTreeMap<Box<str>, (Holding, u64)>,
}

/// The cost of a message. Its name weighs more, because the index keeps that in memory.
pub(super) fn cost(name_len: usize, other_len: usize) -> usize {
    (256 + 6 * name_len + other_len).next_multiple_of(COST_UNIT)
}

/// The memory of an index entry. A message that expires has a second copy of its name.
fn memory_len(name: &str) -> usize {
    160 + 2 * name.len()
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
        Self::new(&MemoryAccount::default())
    }
}

impl RetainedUsage {
    pub(super) fn new(account: &MemoryAccount) -> Self {
        Self {
            usage: FairUsage::new(RETAINED_BYTES),
            names: Table::unmonitored(MemoryKind::MqttRetained, account),
            reserved: BTreeMap::new(),
        }
    }

    /// Further messages of this total cost fit into `limits`.
    pub(super) fn free(&self, limits: RetainedLimits) -> usize {
        let disk = limits.disk.saturating_sub(self.usage.used());
        let memory = self.names.account().state_room();
        RetainedLimits { disk, memory }.cost()
    }

    /// Replaces what is `held` for `name`, and its reservation, whatever the limit.
    pub(super) fn replace(&mut self, name: &str, held: &mut Option<Holding>, new: Option<Holding>) {
        if new.is_some()
            && let Some((reserved, _)) = self.reserved.remove(name)
        {
            self.sub(name, &reserved);
        }
        if let (Some(old), Some(new)) = (&*held, &new)
            && (&old.owner, old.cost) == (&new.owner, new.cost)
        {
            return;
        }
        let new = new.map(|it| self.add(name, it));
        if let Some(old) = std::mem::replace(held, new) {
            self.sub(name, &old);
        }
    }

    /// Reserves room for `name` to grow from `current_cost` to the `wanted` one. An empty name only
    /// asks whether there is room.
    pub(super) fn reserve(
        &mut self,
        name: &str,
        current_cost: usize,
        wanted: Holding,
        limits: RetainedLimits,
        mono_ms: u64,
    ) -> Result<(), LimitExceeded> {
        let reserved = self.reserved.get(name).map_or(0, |it| it.0.cost);
        let growth = Holding {
            cost: wanted.cost.saturating_sub(current_cost),
            ..wanted
        };
        if growth.cost > reserved {
            if current_cost + reserved == 0 {
                self.names
                    .admit(&growth.owner, memory_len(name), Growth::New)?;
            }
            self.usage
                .admit(&growth.owner, growth.cost - reserved, limits.disk)?;
            if name.is_empty() {
                return Ok(());
            }
            let new = (self.add(name, growth), mono_ms + RESERVATION_MS);
            if let Some((old, _)) = self.reserved.insert(name.into(), new) {
                self.sub(name, &old);
            }
        }
        Ok(())
    }

    /// Releases the reservations whose messages have not arrived.
    pub(super) fn expire(&mut self, mono_ms: u64) {
        let expired: Vec<_> = self
            .reserved
            .extract_if(.., |_, it| it.1 <= mono_ms)
            .collect();
        for (name, (it, _)) in expired {
            self.sub(&name, &it);
        }
    }

    fn sub(&mut self, name: &str, Holding { owner, cost }: &Holding) {
        self.names.sub(owner, memory_len(name));
        self.usage.sub(owner, *cost);
    }

    fn add(&mut self, name: &str, Holding { owner, cost }: Holding) -> Holding {
        self.names.add(&owner, memory_len(name));
        self.usage.add(&owner, cost);
        Holding {
            owner: self.usage.intern(&owner),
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
        let limits = RetainedLimits {
            disk: 20,
            memory: 1_000,
        };
        let admitted =
            ["a", "b", "a", "c"].map(|name| usage.reserve(name, 0, holding(), limits, 0).is_ok());
        assert_eq!(admitted, [true, true, true, false]);
        usage.replace("a", &mut held, Some(holding()));
        assert_eq!(usage.usage.used(), 20);
        usage.expire(RESERVATION_MS);
        assert_eq!(usage.usage.used(), 10);
        usage.replace("a", &mut held, None);
        assert_eq!(usage.usage.used(), 0);
    }
}
