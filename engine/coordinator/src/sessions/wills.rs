//! The stored wills, and the round in which those that are due are published.
//!
//! A round is stored with its producer ids and sequence numbers before it is appended, in the same
//! batch that deletes its wills. A later coordinator therefore appends the same batches, which the
//! partitions recognize as duplicates.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use highwater_types::{SessionResponse, SessionWill};

use super::Call;
use super::journal::{Effects, Journal};
use super::record::Key;
use crate::machine::{Effect, Token};

/// A round takes no more wills once it has this many bytes.
const ROUND_BYTES: usize = 256 << 10;

/// The bytes that a will counts for in a round, on top of its client id and message.
const WILL_OVERHEAD_BYTES: usize = 64;

/// How long a request waits for a will before it is told to retry, in ms.
const WAIT_MS: u64 = 1_000;

/// The wills of one partition.
#[derive(Debug, Default)]
pub(super) struct Wills {
    pub(super) stored: BTreeMap<Arc<str>, SessionWill>,
    /// The stored wills that can no longer be cancelled and are in no round.
    due: BTreeSet<Arc<str>>,
    pub(super) round: Option<Round>,
    /// The requests that wait for a round to end, each with its client id.
    waiters: Vec<(Token, Arc<str>, Waiter)>,
    /// When the waiters are told to retry, in monotonic ms.
    pub(super) wait_until_ms: Option<u64>,
}

/// The wills that are being published.
#[derive(Debug)]
pub(super) struct Round {
    pub(super) client_ids: BTreeSet<Arc<str>>,
    /// `None` until they are prepared.
    pub(super) batches: Option<Bytes>,
}

/// The kind of a request that waits for a will.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Waiter {
    Acquire,
    Save,
}

impl Wills {
    /// Whether a will of `client_id` must be committed before the client may connect again.
    pub(super) fn is_pending(&self, client_id: &str) -> bool {
        self.due.contains(client_id)
            || self
                .round
                .as_ref()
                .is_some_and(|it| it.client_ids.contains(client_id))
    }

    /// The delay of the will of `client_id` in seconds, if it has one that is not due.
    pub(super) fn delay_s(&self, client_id: &str) -> Option<u32> {
        let will = self.stored.get(client_id)?;
        (!self.is_pending(client_id)).then_some(will.delay_s)
    }

    /// Stores, replaces or discards the will of `client_id`, which has none that is due.
    pub(super) fn set(
        &mut self,
        client_id: &Arc<str>,
        will: Option<SessionWill>,
        journal: &mut Journal,
    ) {
        assert!(
            !self.is_pending(client_id),
            "a will that is due is not replaced"
        );
        let is_changed = match will {
            Some(will) => {
                // The request's buffer may be much larger than the will.
                let message = Bytes::copy_from_slice(&will.message);
                self.stored
                    .insert(Arc::clone(client_id), SessionWill { message, ..will });
                true
            }
            None => self.stored.remove(client_id).is_some(),
        };
        if is_changed {
            journal.mark_dirty(Key::Will(Arc::clone(client_id)));
        }
    }

    /// Makes the will of `client_id` due, if it has one.
    pub(super) fn set_due(&mut self, client_id: &Arc<str>) {
        if self.delay_s(client_id).is_some() {
            self.due.insert(Arc::clone(client_id));
        }
    }

    /// Starts a round if wills are due and none is in progress.
    pub(super) fn start_round(&mut self, effects: &mut Effects) {
        if self.round.is_some() || self.due.is_empty() {
            return;
        }
        let (mut wills, mut len) = (Vec::new(), 0);
        while len < ROUND_BYTES
            && let Some(client_id) = self.due.pop_first()
        {
            let message = self.stored[&client_id].message.clone();
            len += client_id.len() + message.len() + WILL_OVERHEAD_BYTES;
            wills.push((client_id, message));
        }
        let client_ids = wills.iter().map(|(id, _)| Arc::clone(id)).collect();
        self.round = Some(Round {
            client_ids,
            batches: None,
        });
        effects.push(Effect::Call(Call::PrepareWills(wills)));
    }

    pub(super) fn prepared(&mut self, batches: Bytes, journal: &mut Journal) {
        let round = self.round.as_mut().expect("a round is being prepared");
        for client_id in &round.client_ids {
            self.stored.remove(client_id);
            journal.mark_dirty(Key::Will(Arc::clone(client_id)));
        }
        round.batches = Some(batches.clone());
        journal.mark_dirty(Key::Round);
        journal.call(Call::PublishWills(batches));
    }

    pub(super) fn published(&mut self, journal: &mut Journal) {
        let round = self.round.take().expect("a round is being published");
        journal.mark_dirty(Key::Round);
        let is_done =
            |(_, client_id, _): &mut (_, Arc<str>, _)| round.client_ids.contains(client_id);
        for (token, _, waiter) in self.waiters.extract_if(.., is_done) {
            journal.respond(
                token,
                match waiter {
                    Waiter::Acquire => SessionResponse::WillPending,
                    Waiter::Save => SessionResponse::Saved,
                },
            );
        }
        self.wait_until_ms = self.wait_until_ms.filter(|_| !self.waiters.is_empty());
    }

    /// Delays the response to `token` until the pending will of `client_id` is committed.
    pub(super) fn wait(
        &mut self,
        now_ms: u64,
        (token, client_id, waiter): (Token, Arc<str>, Waiter),
    ) {
        self.waiters.push((token, client_id, waiter));
        self.wait_until_ms.get_or_insert(now_ms + WAIT_MS);
    }

    /// Tells the waiters to retry once their time is up, so that they do not accumulate while a
    /// partition is unavailable.
    pub(super) fn expire_waiters(&mut self, now_ms: u64, journal: &mut Journal) {
        if self
            .wait_until_ms
            .take_if(|at_ms| *at_ms <= now_ms)
            .is_some()
        {
            for (token, ..) in self.waiters.drain(..) {
                journal.respond(token, SessionResponse::WillPending);
            }
        }
    }
}
