//! The stored wills, and the rounds in which those that are due are published.
//!
//! A round is stored with its producer ids and sequence numbers before it is appended, and is deleted
//! together with its wills. A later coordinator therefore appends the same batches, which the
//! partitions recognize as duplicates. Each target partition has its own round, so one that is
//! unavailable delays only its own wills.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use highwater_types::{Knob, Offset, SessionKey, SessionResponse, SessionWill, TopicIdPartition};

use super::record::Key;
use super::usage::{UsageChanges, will_bytes};
use super::will_grace::WillGrace;
use super::will_queue::WillQueue;
use super::writer::{Effects, SessionWriter};
use super::{Call, PreparedWills};
use crate::machine::Now;
use crate::machine::{Effect, Token};

/// No more wills are prepared at once when they have this many bytes.
const ROUND_BYTES: Knob<usize> = Knob::new("mqtt.will.round.bytes", 256 << 10);

/// The bytes that a will counts for in a round, on top of its session key and message.
const WILL_OVERHEAD_BYTES: usize = 64;

/// How long a request waits for a will before it is told to retry, in ms.
const WAIT_MS: u64 = 1_000;

/// The pause before wills without a target partition are prepared again, in ms.
const ROUTE_BACKOFF_MS: u64 = 1_000;

/// Bounds the work of one tick.
const GRACE_PERIODS_PER_TICK: Knob<usize> = Knob::new("mqtt.will.tick.grace.periods", 256);

/// What `__mqtt_retained` had reached at some points in the life of a connection. A late "offline" must
/// not replace the "online" of a device that has returned under a new client id.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RetainedEnds {
    /// An offset that it has reached by now.
    pub current: Offset,
    /// An offset that it had reached before the connection's broker failed or began to move its clients.
    pub served: Option<Offset>,
    /// Whether a failure of that broker has delayed the will, so that it can be superseded.
    pub is_late: bool,
}

/// A stored will.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Will {
    pub(super) delay_s: u32,
    /// The encoded message.
    pub message: Bytes,
    /// An offset that `__mqtt_retained` had reached before the connection ended.
    pub retained_end: Offset,
    /// Whether another client's retained message from `retained_end` on supersedes the will.
    pub can_be_superseded: bool,
    /// The length of its grace period while that runs, otherwise 0.
    pub(super) grace_s: u16,
}

impl Will {
    pub(super) fn new(will: &SessionWill, retained_end: Offset) -> Self {
        Self {
            delay_s: will.delay_s,
            // The request's buffer may be much larger than the will.
            message: Bytes::copy_from_slice(&will.message),
            retained_end,
            can_be_superseded: false,
            grace_s: 0,
        }
    }
}

/// The wills of one partition.
#[derive(Debug, Default)]
pub(super) struct Wills {
    pub(super) stored: BTreeMap<SessionKey, Will>,
    pub(super) usage: UsageChanges,
    /// The session keys whose wills can no longer be cancelled and are not committed. Each is in
    /// `due`, in `deferred`, in a round, or is being prepared.
    pub(super) pending: BTreeSet<SessionKey>,
    due: WillQueue,
    pub(super) grace: WillGrace,
    is_preparing: bool,
    /// The wills that wait for the round of their target to end, or for a target.
    deferred: BTreeMap<Option<TopicIdPartition>, WillQueue>,
    /// When the wills without a target are due again, in monotonic ms.
    route_at_ms: Option<u64>,
    pub(super) rounds: BTreeMap<TopicIdPartition, Round>,
    /// The requests that wait for a round to end, each with its session key.
    waiters: Vec<(Token, SessionKey, Waiter)>,
    /// When the waiters are told to retry, in monotonic ms.
    wait_until_ms: Option<u64>,
}

/// The wills that are being appended to one partition.
#[derive(Debug)]
pub(super) struct Round {
    pub(super) keys: BTreeSet<SessionKey>,
    pub(super) batch: Bytes,
}

/// The kind of a request that waits for a will.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Waiter {
    Acquire,
    Save,
}

impl Wills {
    /// Whether a will of `key` must be committed before the client may connect again.
    pub(super) fn is_pending(&self, key: &SessionKey) -> bool {
        self.pending.contains(key)
    }

    /// The delay of the will of `key` in seconds, if it has one that is not due.
    pub(super) fn delay_s(&self, key: &SessionKey) -> Option<u32> {
        let will = self.stored.get(key)?;
        (!self.is_pending(key)).then_some(will.delay_s)
    }

    /// What the will of `key` counts for in the memory account.
    pub(super) fn bytes(&self, key: &SessionKey) -> usize {
        self.stored
            .get(key)
            .map_or(0, |it| will_bytes(key, &it.message))
    }

    /// Releases the usage of all wills, before they are dropped.
    pub(super) fn unload(&mut self) {
        for (key, will) in &self.stored {
            self.usage.sub(key, 0, will_bytes(key, &will.message));
        }
    }

    /// Stores, replaces or discards the will of `key`, which has none that is due.
    pub(super) fn set(&mut self, key: &SessionKey, will: Option<Will>, writer: &mut SessionWriter) {
        assert!(!self.is_pending(key), "a will that is due is not replaced");
        self.grace.remove(key);
        let before = self.bytes(key);
        let is_changed = match will {
            Some(will) => {
                self.stored.insert(key.clone(), will);
                true
            }
            None => self.stored.remove(key).is_some(),
        };
        if is_changed {
            let after = self.bytes(key);
            self.usage.sub(key, 0, before);
            self.usage.add(key, 0, after);
            writer.mark_dirty(Key::Will(key.clone()));
        }
    }

    /// Overwrites the end of the will of `key`, if it has one. Its size stays the same.
    pub(super) fn replace_credential(
        &mut self,
        key: &SessionKey,
        credential: &[u8],
        writer: &mut SessionWriter,
    ) {
        if let Some(will) = self.stored.get_mut(key)
            && let Some(start) = will.message.len().checked_sub(credential.len())
            && !will.message.ends_with(credential)
        {
            will.message = [&will.message[..start], credential].concat().into();
            writer.mark_dirty(Key::Will(key.clone()));
        }
    }

    /// Lets a retained message from the offset `served` on supersede the will of `key`, if it has one.
    /// Without that offset, each one since the CONNECT does. An earlier one never does.
    pub(super) fn allow_superseding(
        &mut self,
        key: &SessionKey,
        served: Option<Offset>,
        writer: &mut SessionWriter,
    ) {
        if let Some(will) = self.stored.get_mut(key) {
            will.retained_end = will.retained_end.max(served.unwrap_or_default());
            will.can_be_superseded = true;
            writer.mark_dirty(Key::Will(key.clone()));
        }
    }

    /// Starts the grace period of the will of `key`, if it has one.
    pub(super) fn start_grace(
        &mut self,
        now: Now,
        key: &SessionKey,
        grace_s: u16,
        writer: &mut SessionWriter,
    ) {
        if let Some(will) = self.stored.get_mut(key) {
            will.grace_s = grace_s;
            self.grace.start(key, now.mono_ms, grace_s);
            writer.mark_dirty(Key::Will(key.clone()));
        }
    }

    /// Starts the grace periods of the loaded wills again.
    pub(super) fn restart_grace(&mut self, now_ms: u64) {
        for (key, will) in self.stored.iter().filter(|(_, it)| it.grace_s > 0) {
            if !self.rounds.values().any(|it| it.keys.contains(key)) {
                self.grace.start(key, now_ms, will.grace_s);
            }
        }
    }

    /// Makes the will of `key` due, if it has one, but not before its grace period ends.
    pub(super) fn set_due(&mut self, key: &SessionKey) {
        if self.delay_s(key).is_some() && !self.grace.defer(key) {
            self.pending.insert(key.clone());
            self.due.extend([key.clone()]);
        }
    }

    /// Counts the loaded wills, and continues the rounds of the previous coordinator.
    pub(super) fn resume(&mut self, writer: &mut SessionWriter) {
        for (key, will) in &self.stored {
            self.usage.add(key, 0, will_bytes(key, &will.message));
        }
        for (target, round) in &self.rounds {
            self.pending.extend(round.keys.iter().cloned());
            writer.call(Call::PublishWills(*target, round.batch.clone()));
        }
    }

    /// Has the next wills that are due prepared, unless that is in progress.
    pub(super) fn prepare(&mut self, effects: &mut Effects) {
        if self.is_preparing {
            return;
        }
        let (mut wills, mut len) = (Vec::new(), 0);
        while len < ROUND_BYTES.get()
            && let Some(key) = self.pop_deferred().or_else(|| self.due.next())
        {
            let will = self.stored[&key].clone();
            len += key.as_str().len() + will.message.len() + WILL_OVERHEAD_BYTES;
            wills.push((key, will));
        }
        if wills.is_empty() {
            return;
        }
        self.is_preparing = true;
        let busy = self.rounds.keys().copied().collect();
        effects.push(Effect::Call(Call::PrepareWills { wills, busy }));
    }

    /// Takes a will whose target is no longer busy. Those that do not fit into the next round stay
    /// deferred, or every round would prepare all of them again.
    fn pop_deferred(&mut self) -> Option<SessionKey> {
        let mut deferred = self.deferred.iter_mut();
        let (&target, keys) =
            deferred.find(|(it, _)| it.is_some_and(|it| !self.rounds.contains_key(&it)))?;
        let key = keys.next();
        if keys.is_empty() {
            self.deferred.remove(&target);
        }
        key
    }

    /// Starts a round for each of `prepared` that has a batch, and defers the others.
    pub(super) fn prepared(
        &mut self,
        now_ms: u64,
        prepared: Vec<PreparedWills>,
        writer: &mut SessionWriter,
    ) {
        self.is_preparing = false;
        for PreparedWills {
            keys,
            target,
            batch,
        } in prepared
        {
            match (target, batch) {
                (Some(target), Some(batch)) => self.start_round(target, keys, batch, writer),

                _ => self.deferred.entry(target).or_default().extend(keys),
            }
        }
        if self.deferred.contains_key(&None) {
            self.route_at_ms.get_or_insert(now_ms + ROUTE_BACKOFF_MS);
        }
    }

    fn start_round(
        &mut self,
        target: TopicIdPartition,
        keys: Vec<SessionKey>,
        batch: Bytes,
        writer: &mut SessionWriter,
    ) {
        writer.mark_dirty(Key::Round(target));
        writer.call(Call::PublishWills(target, batch.clone()));
        let keys = keys.into_iter().collect();
        let replaced = self.rounds.insert(target, Round { keys, batch });
        assert!(replaced.is_none(), "a busy target gets no batch");
    }

    fn end_round(&mut self, target: TopicIdPartition, writer: &mut SessionWriter) -> Round {
        let round = self
            .rounds
            .remove(&target)
            .expect("the round is being published");
        writer.mark_dirty(Key::Round(target));
        for key in &round.keys {
            self.pending.remove(key);
        }

        round
    }

    /// Makes the wills of the round of `target` due again, so that they get a new target.
    pub(super) fn fenced(&mut self, target: TopicIdPartition, writer: &mut SessionWriter) {
        for key in &self.end_round(target, writer).keys {
            self.set_due(key);
        }
    }

    pub(super) fn published(&mut self, target: TopicIdPartition, writer: &mut SessionWriter) {
        let round = self.end_round(target, writer);
        for key in &round.keys {
            self.set(key, None, writer);
        }
        let is_done = |(_, key, _): &mut (_, SessionKey, _)| round.keys.contains(key);
        for (token, _, waiter) in self.waiters.extract_if(.., is_done) {
            writer.respond(
                token,
                match waiter {
                    Waiter::Acquire => SessionResponse::WillPending,
                    Waiter::Save => SessionResponse::Saved,
                },
            );
        }
        self.wait_until_ms = self.wait_until_ms.filter(|_| !self.waiters.is_empty());
    }

    /// Delays the response to `token` until the pending will of `key` is committed.
    pub(super) fn wait(&mut self, now_ms: u64, (token, key, waiter): (Token, SessionKey, Waiter)) {
        self.waiters.push((token, key, waiter));
        self.wait_until_ms.get_or_insert(now_ms + WAIT_MS);
    }

    /// When [`Wills::tick`] is due, in monotonic ms.
    pub(super) fn next_deadline(&self) -> Option<u64> {
        self.wait_until_ms
            .into_iter()
            .chain(self.route_at_ms)
            .chain(self.grace.next_end_ms())
            .min()
    }

    /// Ends grace periods, and retries the wills without a target. Tells the waiters to retry once
    /// their time is up, so that they do not accumulate while a partition is unavailable.
    pub(super) fn tick(&mut self, now_ms: u64, writer: &mut SessionWriter) {
        for _ in 0..GRACE_PERIODS_PER_TICK.get() {
            let Some((key, is_due)) = self.grace.pop_ended(now_ms) else {
                break;
            };
            self.stored
                .get_mut(&key)
                .expect("a grace period has a will")
                .grace_s = 0;
            writer.mark_dirty(Key::Will(key.clone()));
            if is_due {
                self.set_due(&key);
            }
        }
        if self.route_at_ms.take_if(|at_ms| *at_ms <= now_ms).is_some() {
            self.due
                .extend(self.deferred.remove(&None).unwrap_or_default());
        }
        if self
            .wait_until_ms
            .take_if(|at_ms| *at_ms <= now_ms)
            .is_some()
        {
            for (token, ..) in self.waiters.drain(..) {
                writer.respond(token, SessionResponse::WillPending);
            }
        }
    }
}
