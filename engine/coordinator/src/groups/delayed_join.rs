//! A rebalance's wait for members to join. Kafka: `DelayedJoin`.

/// The wait of a classic group in PreparingRebalance. Its timer carries the wait's number, so that
/// the timers of earlier waits are ignored.
#[derive(Debug, Default)]
pub(crate) struct DelayedJoin {
    /// The number of the latest wait.
    number: u64,
    wait: Option<Wait>,
}

#[derive(Clone, Copy, Debug)]
enum Wait {
    /// Ends when all members have joined, or at the rebalance timeout.
    Rejoin,
    /// The initial rebalance delay of an empty group, which may be extended by `left_ms` in total.
    Initial { left_ms: u64, has_new_member: bool },
}

/// What a group does when a join timer fires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JoinTimeout {
    /// Nothing: the timer's wait has ended.
    Stale,
    /// Extends the initial delay, by at most this many ms.
    Extend(u64),
    /// Completes the join phase.
    Complete,
}

impl DelayedJoin {
    pub(crate) fn is_waiting(&self) -> bool {
        self.wait.is_some()
    }

    /// Whether the wait ends as soon as all members have joined.
    pub(crate) fn may_end_early(&self) -> bool {
        matches!(self.wait, Some(Wait::Rejoin))
    }

    /// Begins a wait and returns its number. For the initial delay, `initial_left_ms` is how much
    /// further it may be extended.
    pub(crate) fn begin(&mut self, initial_left_ms: Option<u64>) -> u64 {
        let initial = |left_ms| Wait::Initial {
            left_ms,
            has_new_member: false,
        };
        self.wait = Some(initial_left_ms.map_or(Wait::Rejoin, initial));
        self.number += 1;
        self.number
    }

    pub(crate) fn end(&mut self) {
        self.wait = None;
    }

    pub(crate) fn on_member_added(&mut self) {
        if let Some(Wait::Initial { has_new_member, .. }) = &mut self.wait {
            *has_new_member = true;
        }
    }

    /// Decides what the timer of wait `number` does.
    pub(crate) fn on_timeout(&self, number: u64) -> JoinTimeout {
        match self.wait.filter(|_| number == self.number) {
            None => JoinTimeout::Stale,
            Some(Wait::Initial {
                left_ms,
                has_new_member,
            }) if has_new_member && left_ms > 0 => JoinTimeout::Extend(left_ms),
            Some(_) => JoinTimeout::Complete,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_initial_delay_is_extended_only_if_a_member_joined_during_the_current_wait() {
        let mut join = DelayedJoin::default();
        let first = join.begin(Some(500));
        join.on_member_added();
        assert_eq!(join.on_timeout(first), JoinTimeout::Extend(500));
        let second = join.begin(Some(200));
        assert_eq!(join.on_timeout(first), JoinTimeout::Stale);
        assert_eq!(join.on_timeout(second), JoinTimeout::Complete);
    }
}
