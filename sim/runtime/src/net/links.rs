//! Link faults between machines: each direction can be down or slow, change bytes, or drop new connections.
//!
//! A link that is down loses no data. As with TCP, data is buffered up to the window and delivered
//! when the link is restored. Neither end is notified; both only see silence.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use rand_chacha::rand_core::Rng;

use super::{Fabric, SimNet};
use crate::rng::{between, chance};

/// One direction between two machines. The default is a link without faults.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Link {
    /// The number of active faults that keep the link down.
    blocks: u32,
    /// The delay multiplier; 0 means no slowdown.
    slowness: u64,
    /// Added to the delay of every segment.
    latency: Duration,
    /// Whether new connections hang. Established connections are not affected.
    hangs: bool,
    /// The bandwidth of each connection in bytes per second; 0 for no limit.
    bytes_per_s: u64,
    /// The probability, per mille, that some bytes of a segment are changed.
    garble_permille: u32,
}

/// The links that differ from the default.
#[derive(Debug, Default)]
pub(super) struct Links(BTreeMap<(u8, u8), Link>);

impl Links {
    fn get(&self, from: u8, to: u8) -> Link {
        if self.0.is_empty() {
            return Link::default();
        }
        self.0.get(&(from, to)).copied().unwrap_or_default()
    }

    fn change(&mut self, from: u8, to: u8, change: impl FnOnce(&mut Link)) {
        let link = self.0.entry((from, to)).or_default();
        change(link);
        if *link == Link::default() {
            self.0.remove(&(from, to));
        }
    }

    /// Whether both directions work.
    pub fn is_up(&self, one: u8, other: u8) -> bool {
        !self.is_blocked(one, other) && !self.is_blocked(other, one)
    }

    fn is_blocked(&self, from: u8, to: u8) -> bool {
        self.get(from, to).blocks > 0
    }

    /// Whether a connection attempt gets a response.
    pub fn accepts(&self, from: u8, to: u8) -> bool {
        !self.get(from, to).hangs
    }

    /// The time that is added to every delay.
    pub fn latency(&self, from: u8, to: u8) -> Duration {
        self.get(from, to).latency
    }

    /// The delay multiplier.
    pub fn slowness(&self, from: u8, to: u8) -> u64 {
        self.get(from, to).slowness.max(1)
    }
}

impl Fabric {
    /// The bandwidth from one machine to another in bytes per second; 0 for no limit.
    pub fn bytes_per_s(&self, from: u8, to: u8) -> u64 {
        self.lock().links.get(from, to).bytes_per_s
    }

    /// What arrives of `segment`.
    pub fn garble(&self, from: u8, to: u8, segment: Bytes) -> Bytes {
        let mut state = self.lock();
        let permille = state.links.get(from, to).garble_permille;
        let rng = &mut state.garble_rng;
        if segment.is_empty() || !chance(rng, permille) {
            return segment;
        }
        let mut bytes = segment.to_vec();
        // Most lengths, counts and offsets are near the start of a message.
        let reach = bytes
            .len()
            .min([120, usize::MAX][between(rng, 0, 1) as usize]);
        let rest = &mut bytes[between(rng, 0, reach as u64 - 1) as usize..];
        let field_len = rest.len().min(1 << between(rng, 0, 3));
        match between(rng, 0, 9) {
            0 => rng.fill_bytes(rest),
            1 => rest[..field_len].fill(0),
            2 | 3 => rest[..field_len].fill(0xff),
            4 | 5 => {
                rest[..field_len].fill(0xff);
                rest[0] = 0x7f;
            }
            _ => rest[0] ^= 1 << between(rng, 0, 7),
        }
        bytes.into()
    }
}

impl SimNet {
    /// Blocks the link from one machine to another, in this direction only. Calls nest: each must
    /// be undone by [`SimNet::unblock`].
    pub fn block(&self, from: u8, to: u8) {
        let mut state = self.fabric.lock();
        state.links.change(from, to, |link| link.blocks += 1);
        state.hold(from, to, true);
    }

    /// Undoes one [`SimNet::block`]. After the last one, the held segments are delivered.
    pub fn unblock(&self, from: u8, to: u8) {
        let mut state = self.fabric.lock();
        let is_last = state.links.get(from, to).blocks == 1;
        let less = |link: &mut Link| link.blocks = link.blocks.saturating_sub(1);
        state.links.change(from, to, less);
        if is_last {
            state.hold(from, to, false);
            drop(state);
            self.reset_dead_connections();
        }
    }

    /// Whether the link from one machine to another is blocked.
    pub fn is_blocked(&self, from: u8, to: u8) -> bool {
        self.fabric.lock().links.is_blocked(from, to)
    }

    /// Whether any link is blocked.
    pub fn has_blocked_links(&self) -> bool {
        let state = self.fabric.lock();
        state.links.0.values().any(|link| link.blocks > 0)
    }

    /// Whether there is an open connection between two machines.
    pub fn is_connected(&self, one: u8, other: u8) -> bool {
        let state = self.fabric.lock();
        let mut open = state.connections.iter().filter(|any| !any.is_closed());
        open.any(|any| any.involves(one) && any.involves(other))
    }

    /// The number of connection attempts from one machine to another that got no response.
    pub fn unanswered_connects(&self, from: u8, to: u8) -> u64 {
        let state = self.fabric.lock();
        let count = state.unanswered_connects.get(&(from, to));
        count.copied().unwrap_or(0)
    }

    /// Multiplies the delay from one machine to another by `times`; 1 restores the normal delay.
    pub fn slow(&self, from: u8, to: u8, times: u64) {
        let slowness = if times <= 1 { 0 } else { times };
        let mut state = self.fabric.lock();
        state
            .links
            .change(from, to, |link| link.slowness = slowness);
    }

    /// Adds `latency` to the delay from one machine to another, in place of an earlier one.
    pub fn set_latency(&self, from: u8, to: u8, latency: Duration) {
        let mut state = self.fabric.lock();
        state.links.change(from, to, |link| link.latency = latency);
    }

    /// Limits each connection from one machine to another to `bytes_per_s`; 0 removes the limit.
    pub fn set_bandwidth(&self, from: u8, to: u8, bytes_per_s: u64) {
        let mut state = self.fabric.lock();
        state
            .links
            .change(from, to, |link| link.bytes_per_s = bytes_per_s);
    }

    /// Changes some bytes in `permille` of the segments from one machine to another, which models a
    /// sender that is faulty or hostile.
    pub fn set_garbling(&self, from: u8, to: u8, permille: u32) {
        let mut state = self.fabric.lock();
        state
            .links
            .change(from, to, |link| link.garble_permille = permille);
    }

    /// Sets whether new connections from one machine to another hang.
    pub fn hang(&self, from: u8, to: u8, hangs: bool) {
        let mut state = self.fabric.lock();
        state.links.change(from, to, |link| link.hangs = hangs);
    }

    /// Removes every fault of every link.
    pub fn heal_links(&self) {
        let mut state = self.fabric.lock();
        let links = std::mem::take(&mut state.links.0);
        for (from, to) in links.into_keys() {
            state.hold(from, to, false);
        }
        drop(state);
        self.reset_dead_connections();
    }

    /// Resets the connections whose other end vanished while it was unreachable.
    pub(super) fn reset_dead_connections(&self) {
        let mut reached = Vec::new();
        let state = self.fabric.lock();
        for one in &state.connections {
            if state.reaches(one.client, one.server) {
                reached.push(one.clone());
            }
        }
        let half_open = state.faults.half_open;
        drop(state);
        reached.iter().for_each(|one| one.restore(half_open));
    }
}

impl super::FabricState {
    /// Holds or releases all traffic from one machine to another.
    fn hold(&self, from: u8, to: u8, held: bool) {
        for one in &self.connections {
            if (one.client, one.server) == (from, to) {
                one.to_server.hold(held);
                one.to_client.hold_acks(held);
            } else if (one.server, one.client) == (from, to) {
                one.to_client.hold(held);
                one.to_server.hold_acks(held);
            }
        }
    }
}
