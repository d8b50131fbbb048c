//! The coordinator's timers, ordered by deadline.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_types::Knob;

/// The purpose of a timer. A timer whose group or member no longer exists has no effect.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    /// The join phase of a rebalance timed out. The number distinguishes successive waits.
    Join(Arc<str>, u64),
    /// The SyncGroup timeout of this generation expired.
    Sync(Arc<str>, i32),
    /// The write of this generation's assignment timed out.
    Assigned(Arc<str>, i32),
    /// A member's session may have expired.
    Session(Arc<str>, Arc<str>),
    /// A pending member did not join with its issued id in time.
    PendingMember(Arc<str>, Arc<str>),
    /// The periodic check for expired offsets is due.
    Expire,
}

impl Timer {
    /// Returns the timer's subject. Each subject has at most one deadline at a time.
    fn subject(&self) -> Subject {
        let (kind, group, member) = match self {
            Self::Join(group, _) => (0, Some(group), None),
            Self::Sync(group, _) => (1, Some(group), None),
            Self::Assigned(group, _) => (2, Some(group), None),
            Self::Session(group, member) => (3, Some(group), Some(member)),
            Self::PendingMember(group, member) => (4, Some(group), Some(member)),
            Self::Expire => (5, None, None),
        };
        (kind, group.cloned(), member.cloned())
    }
}

type Subject = (u8, Option<Arc<str>>, Option<Arc<str>>);

/// Timers are not pruned before this many bytes of them were armed.
const PRUNE_AFTER_BYTES: Knob<usize> = Knob::new("group.timers.prune.bytes", 1 << 20);

fn timer_bytes((_, group, member): &Subject) -> usize {
    256 + group.iter().chain(member).map(|it| it.len()).sum::<usize>()
}

/// The set of armed timers.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    set: BTreeSet<(u64, Timer)>,
    /// The armed timer of each subject. Clients control some deadlines, which can be weeks away, so
    /// a new wait must replace the old timer to keep timers from accumulating.
    armed: BTreeMap<Subject, (u64, Timer)>,
    /// The size of the timers that the last [`Timers::prune`] kept, and of those armed since.
    kept_bytes: usize,
    added_bytes: usize,
}

impl Timers {
    /// Arms `timer` for monotonic time `at_ms`, replacing any timer for the same subject.
    pub(crate) fn arm(&mut self, at_ms: u64, timer: Timer) {
        let subject = timer.subject();
        self.added_bytes += timer_bytes(&subject);
        let before = self.armed.insert(subject, (at_ms, timer.clone()));
        if let Some(before) = before {
            self.set.remove(&before);
        }
        self.set.insert((at_ms, timer));
    }

    /// Drops the timers whose group or member no longer `exists`, which are charged to nobody. Does
    /// nothing until the timers may have doubled, so the cost per timer is constant.
    pub(crate) fn prune(&mut self, exists: impl Fn(&str, Option<&str>) -> bool) {
        if self.added_bytes <= self.kept_bytes.max(PRUNE_AFTER_BYTES.get()) {
            return;
        }
        self.armed.retain(|(_, group, member), _| {
            group
                .as_ref()
                .is_none_or(|group| exists(group, member.as_deref()))
        });
        self.set = self.armed.values().cloned().collect();
        (self.kept_bytes, self.added_bytes) = (self.armed.keys().map(timer_bytes).sum(), 0);
    }

    /// Returns the earliest deadline.
    pub(crate) fn next(&self) -> Option<u64> {
        self.set.first().map(|(at_ms, _)| *at_ms)
    }

    /// Removes the earliest timer if it is due.
    pub(crate) fn due(&mut self, now_ms: u64) -> Option<Timer> {
        if self.next()? > now_ms {
            return None;
        }
        let (_, timer) = self.set.pop_first()?;
        self.armed.remove(&timer.subject());
        Some(timer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timers_of_former_members_do_not_accumulate() {
        let mut timers = Timers::default();
        for number in 0..20_000 {
            timers.arm(
                number,
                Timer::Session("g".into(), number.to_string().into()),
            );
            timers.prune(|_, member| member == Some("7"));
        }
        assert!(timers.set.len() < 5_000, "{}", timers.set.len());
        assert_eq!(timers.next(), Some(7));
    }

    #[test]
    fn arming_a_timer_replaces_the_previous_one_for_its_subject() {
        let mut timers = Timers::default();
        let group: Arc<str> = "g".into();
        for number in 0..1_000 {
            timers.arm(u64::MAX - number, Timer::Join(Arc::clone(&group), number));
            timers.arm(5, Timer::Sync(Arc::clone(&group), 7));
        }
        assert_eq!((timers.set.len(), timers.armed.len()), (2, 2));
        assert_eq!(timers.due(5), Some(Timer::Sync(Arc::clone(&group), 7)));
        assert_eq!(timers.due(u64::MAX), Some(Timer::Join(group, 999)));
        assert!(timers.set.is_empty() && timers.armed.is_empty());
    }
}
