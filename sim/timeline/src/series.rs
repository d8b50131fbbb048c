//! A value that changes over virtual time.

use std::time::Duration;

use serde::Serialize;

/// Virtual time since the run began, in microseconds.
pub type Micros = u64;

pub(crate) fn micros(time: Duration) -> Micros {
    time.as_micros().try_into().unwrap_or(Micros::MAX)
}

/// Formats `at` in seconds, to the millisecond.
pub fn seconds(at: Micros) -> String {
    format!("{}.{:03} s", at / 1_000_000, at / 1_000 % 1_000)
}

/// The changes of a value, in order of time. Each value holds until the next change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Series<T>(Vec<(Micros, T)>);

impl<T> Default for Series<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T: PartialEq> Series<T> {
    /// Sets the value from `at` on, and returns whether that is a change.
    pub(crate) fn set(&mut self, at: Micros, value: T) -> bool {
        let is_change = self.last() != Some(&value);
        if is_change {
            self.0.push((at, value));
        }
        is_change
    }

    /// All changes.
    pub fn changes(&self) -> &[(Micros, T)] {
        &self.0
    }

    /// The changes up to and including the time `at`.
    pub fn until(&self, at: Micros) -> &[(Micros, T)] {
        &self.0[..self.0.partition_point(|(time, _)| *time <= at)]
    }

    /// The value at the time `at`; `None` before the first one.
    pub fn at(&self, at: Micros) -> Option<&T> {
        self.until(at).last().map(|(_, value)| value)
    }

    /// The newest value.
    pub fn last(&self) -> Option<&T> {
        self.0.last().map(|(_, value)| value)
    }

    /// Each value with the times at which it begins and ends. The last one ends at `end`.
    pub fn intervals(&self, end: Micros) -> impl Iterator<Item = (Micros, Micros, &T)> {
        let ends = self.0.iter().skip(1).map(|(at, _)| *at).chain([end]);
        let both = self.0.iter().zip(ends);
        both.map(|((from, value), to)| (*from, to, value))
    }

    /// Each change with the value before it.
    pub(crate) fn transitions(&self) -> impl Iterator<Item = (Micros, Option<&T>, &T)> {
        let before = std::iter::once(None).chain(self.0.iter().map(|(_, value)| Some(value)));
        let both = self.0.iter().zip(before);
        both.map(|((at, value), before)| (*at, before, value))
    }

    /// The series of `value` at each of `times`, which may be unsorted.
    pub(crate) fn sampled(mut times: Vec<Micros>, value: impl Fn(Micros) -> T) -> Self {
        times.sort_unstable();
        let mut series = Self::default();
        for at in times {
            series.set(at, value(at));
        }
        series
    }

    /// The times of all changes.
    pub(crate) fn times(&self) -> impl Iterator<Item = Micros> {
        self.0.iter().map(|(at, _)| *at)
    }
}
