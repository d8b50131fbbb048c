//! Confirms that this node is still the leader with a round of heartbeats, like Raft's ReadIndex.
//!
//! A lease cannot prove that: the monotonic clock stops while a machine is suspended, so a leader
//! that resumes has a valid lease although it may have been replaced long ago.
//!
//! Source: Ongaro, "Consensus: Bridging Theory and Practice", section 6.4.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_runtime::task::oneshot;
use highwater_types::BrokerId;

/// The callers that wait until a majority of voters has acknowledged a new heartbeat.
#[derive(Default)]
pub(super) struct Confirmations {
    waiting: Vec<Confirmation>,
    /// The lowest timestamp for the next heartbeat, in microseconds.
    stamp_us_min: u64,
    /// The timestamp of the latest heartbeat that each node has acknowledged.
    acked: BTreeMap<BrokerId, Duration>,
}

struct Confirmation {
    term: u64,
    /// Only heartbeats that were sent after the request have at least this timestamp.
    since: Duration,
    reply: oneshot::Sender<()>,
}

impl Confirmations {
    /// Adds a request at `now` to confirm the leadership of `term`.
    pub fn add(&mut self, term: u64, now: Duration, reply: oneshot::Sender<()>) {
        // The clock may not have advanced since the last heartbeat.
        self.stamp_us_min = self.stamp_us(now) + 1;
        let since = Duration::from_micros(self.stamp_us_min);
        self.waiting.push(Confirmation { term, since, reply });
    }

    /// The timestamp for a heartbeat that is sent at `now`, in microseconds.
    pub fn stamp_us(&self, now: Duration) -> u64 {
        let now_us = u64::try_from(now.as_micros()).unwrap_or(0);
        now_us.max(self.stamp_us_min)
    }

    /// Records at `now` that `node` has acknowledged the heartbeat with the timestamp `stamp`.
    pub fn record_ack(&mut self, node: BrokerId, stamp: Duration, now: Duration) {
        // A timestamp that was never sent must not confirm later requests.
        let stamp = stamp.min(Duration::from_micros(self.stamp_us(now)));
        let last = self.acked.entry(node).or_default();
        *last = stamp.max(*last);
    }

    /// Completes the requests that a majority of `voters` has confirmed, and fails those for any
    /// term but `led_term`.
    pub fn complete(&mut self, me: BrokerId, led_term: Option<u64>, voters: &[BrokerId]) {
        let acked = &self.acked;
        self.waiting
            .retain(|request| Some(request.term) == led_term && !request.reply.is_canceled());
        let is_confirmed = |request: &mut Confirmation| {
            let has_acked = |id: &&BrokerId| **id == me || acked.get(*id) >= Some(&request.since);
            voters.iter().filter(has_acked).count() > voters.len() / 2
        };
        for confirmed in self.waiting.extract_if(.., is_confirmed) {
            // The caller may have timed out.
            let _ = confirmed.reply.send(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VOTERS: [BrokerId; 3] = [BrokerId(1), BrokerId(2), BrokerId(3)];
    const NOW: Duration = Duration::from_secs(7);

    fn ack(confirmations: &mut Confirmations, node: u32, stamp_us: u64, led_term: Option<u64>) {
        confirmations.record_ack(BrokerId(node), Duration::from_micros(stamp_us), NOW);
        confirmations.complete(VOTERS[0], led_term, &VOTERS);
    }

    #[test]
    fn only_a_later_heartbeat_confirms_even_if_the_clock_has_stopped() {
        let mut confirmations = Confirmations::default();
        let earlier = confirmations.stamp_us(NOW);
        let (reply, mut confirmed) = oneshot::channel();
        confirmations.add(5, NOW, reply);
        let later = confirmations.stamp_us(NOW);

        ack(&mut confirmations, 2, earlier, Some(5));
        assert_eq!(confirmed.try_recv(), Ok(None));
        ack(&mut confirmations, 4, later, Some(5));
        assert_eq!(confirmed.try_recv(), Ok(None), "node 4 is a learner");
        ack(&mut confirmations, 2, later, Some(5));
        assert_eq!(confirmed.try_recv(), Ok(Some(())));
    }

    #[test]
    fn a_request_fails_when_its_term_has_ended() {
        for led_term in [None, Some(6)] {
            let mut confirmations = Confirmations::default();
            let (reply, mut confirmed) = oneshot::channel();
            confirmations.add(5, NOW, reply);
            let later = confirmations.stamp_us(NOW);
            ack(&mut confirmations, 2, later, led_term);
            assert!(confirmed.try_recv().is_err());
        }
    }
}
