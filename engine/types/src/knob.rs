//! Internal sizes and durations that the simulator varies, as FoundationDB does with its knobs.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

/// Whether any thread has overridden a knob. It is false in a broker, which reads nothing else.
static HAS_OVERRIDES: AtomicBool = AtomicBool::new(false);

thread_local! {
    static OVERRIDES: RefCell<BTreeMap<&'static str, u64>> = const { RefCell::new(BTreeMap::new()) };
}

/// A constant whose value no guarantee depends on. It is not a setting: a broker always has the
/// default. A simulated run sets it deterministically, to one value for all its brokers (ADR 55).
///
/// `sim/src/plan/settings/knobs.rs` must list the name with the values to draw.
#[derive(Clone, Copy, Debug)]
pub struct Knob<T> {
    name: &'static str,
    default: T,
}

/// A type of [`Knob`]: a count, bytes, or a duration that is overridden in milliseconds.
pub trait KnobValue: Copy {
    /// Converts an override, which the simulator keeps within the range of the type.
    fn from_override(value: u64) -> Self;
}

impl<T: KnobValue> Knob<T> {
    /// A knob called `name`, which ends with its unit.
    pub const fn new(name: &'static str, default: T) -> Self {
        Self { name, default }
    }

    /// The value on the calling thread.
    #[inline(always)]
    pub fn get(self) -> T {
        if HAS_OVERRIDES.load(Relaxed) {
            override_of(self.name).map_or(self.default, T::from_override)
        } else {
            self.default
        }
    }
}

/// Replaces the overrides of the calling thread, by name. A simulated run has a thread of its own.
pub fn override_knobs(values: BTreeMap<&'static str, u64>) {
    HAS_OVERRIDES.fetch_or(!values.is_empty(), Relaxed);
    OVERRIDES.set(values);
}

#[cold]
#[inline(never)]
fn override_of(name: &str) -> Option<u64> {
    OVERRIDES.with_borrow(|values| values.get(name).copied())
}

impl KnobValue for Duration {
    fn from_override(ms: u64) -> Self {
        Self::from_millis(ms)
    }
}

macro_rules! integer_values {
    ($($integer:ty),*) => {$(
        impl KnobValue for $integer {
            fn from_override(value: u64) -> Self {
                Self::try_from(value).expect("the simulator draws values that fit")
            }
        }
    )*};
}

integer_values!(u32, u64, usize);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_override_changes_one_knob_on_one_thread() {
        let knobs = [Knob::new("a.bytes", 7_u32), Knob::new("b.bytes", 8)];
        override_knobs([("a.bytes", 1)].into());
        let elsewhere = std::thread::scope(|it| it.spawn(|| knobs.map(Knob::get)).join());
        assert_eq!(
            (knobs.map(Knob::get), elsewhere.ok()),
            ([1, 8], Some([7, 8]))
        );
    }
}
