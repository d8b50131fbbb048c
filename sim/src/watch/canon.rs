//! State machine safety for the metadata: brokers at the same applied index have the same state.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_metadata::MetadataState;

use crate::history::Failure;

/// A broker's applied metadata index at one point in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Applied {
    /// The broker's number.
    pub node: u8,
    /// The broker's incarnation.
    pub incarnation: u64,
    /// The index of the last applied entry.
    pub index: u64,
}

/// Every observed metadata state by applied index, with the broker on which it was first seen.
#[derive(Default)]
pub struct MetadataHistory {
    states: BTreeMap<u64, (u8, Arc<MetadataState>)>,
    /// Each broker's applied index at the previous check.
    last: BTreeMap<u8, Applied>,
}

impl MetadataHistory {
    /// Compares the state of a broker with those seen before.
    ///
    /// # Errors
    /// Another broker had a different state at the same index, or this broker's applied index
    /// decreased without a restart.
    pub fn check(
        &mut self,
        now: Applied,
        state: impl FnOnce() -> Arc<MetadataState>,
    ) -> Result<(), Failure> {
        let before = self.last.insert(now.node, now);
        if before == Some(now) {
            return Ok(());
        }
        let Applied {
            node,
            incarnation: start,
            index,
        } = now;
        if before.is_some_and(|before| before.incarnation == start && before.index > index) {
            return Err(Failure::safety(
                "metadata monotonicity: the applied index never decreases within an incarnation",
                format!(
                    "broker {node} is at index {index}, after {}",
                    before.map_or(0, |it| it.index)
                ),
            ));
        }
        let state = state();
        let (first, known) = self
            .states
            .entry(index)
            .or_insert_with(|| (node, Arc::clone(&state)));
        if *known == state {
            return Ok(());
        }
        Err(Failure::safety(
            "state machine safety: brokers at the same applied index have the same metadata",
            format!(
                "at index {index} broker {first} had {}",
                difference(known, &state, node)
            ),
        ))
    }
}

/// The first line in which two states differ.
fn difference(one: &MetadataState, other: &MetadataState, node: u8) -> String {
    let [one, other] = [one, other].map(|state| format!("{state:#?}"));
    let mut lines = one.lines().zip(other.lines());
    match lines.find(|(one, other)| one != other) {
        Some((one, other)) => format!("{:?}, broker {node} {:?}", one.trim(), other.trim()),
        None => format!("{one}, broker {node} {other}"),
    }
}

#[cfg(test)]
mod tests {
    use highwater_metadata::MetadataRecord;

    use super::*;

    fn state(id: &str) -> Arc<MetadataState> {
        let mut state = MetadataState::default();
        let record = MetadataRecord::Cluster { id: id.into() };
        state.apply(&record).expect("it is the first one");
        Arc::new(state)
    }

    #[test]
    fn divergent_metadata_is_detected_on_a_lagging_broker() {
        let at = |node, start, index| Applied {
            node,
            incarnation: start,
            index,
        };
        let mut canon = MetadataHistory::default();
        assert_eq!(canon.check(at(1, 1, 4), || state("a")), Ok(()));
        assert_eq!(canon.check(at(1, 1, 5), || state("b")), Ok(()));
        assert_eq!(canon.check(at(2, 1, 4), || state("a")), Ok(()));
        assert!(canon.check(at(3, 1, 4), || state("b")).is_err());
    }

    #[test]
    fn the_applied_index_may_decrease_only_across_incarnations() {
        let at = |start, index| Applied {
            node: 1,
            incarnation: start,
            index,
        };
        let mut canon = MetadataHistory::default();
        assert_eq!(canon.check(at(1, 5), || state("b")), Ok(()));
        assert_eq!(canon.check(at(2, 4), || state("a")), Ok(()));
        assert!(canon.check(at(2, 3), || state("0")).is_err());
    }
}
