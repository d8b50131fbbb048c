//! The order of producers' batches while this broker forwards some to other leaders: none overtakes
//! an earlier one that the producer has to send again.
//!
//! The leader cannot always notice that: if it has forgotten a producer, it accepts any batch as
//! the producer's next one (kafka rule 77).

use std::collections::BTreeMap;

use highwater_log::Refused;
use highwater_record::Producer;
use highwater_types::{BrokerId, ProducerId};

/// About how many pairs of producer and partition are remembered.
const LINES_MAX: usize = 10_000;

/// One producer's batches for one partition: topic by name and id, partition, producer.
pub(super) type LineKey = (String, uuid::Uuid, i32, ProducerId);

/// A leader, and the number of the link to it.
pub(super) type Way = (BrokerId, u64);

/// Forwarded batches without an answer, and refused ones that have to come again.
#[derive(Default)]
pub(super) struct Lines(BTreeMap<LineKey, Line>);

struct Line {
    way: Way,
    unanswered: usize,
    /// The first refused batch, which the producer has to send again.
    refused: Option<Refused>,
}

impl Lines {
    /// Notes that the batches at `places` are sent over `way`. False: one of them would overtake an
    /// earlier batch. Then none may be sent, and all have to come again ([`Lines::refuse`]).
    pub(super) fn go(&mut self, places: &[(LineKey, Producer)], way: Way) -> bool {
        let may_go = |(key, place): &(LineKey, Producer)| {
            self.0.get(key).is_none_or(|line| {
                let waits = line.refused.is_some_and(|first| first.holds_up(place));
                (line.unanswered == 0 || line.way == way) && !waits
            })
        };
        if !places.iter().all(may_go) {
            return false;
        }
        for (key, place) in places {
            let line = self.line(key, way);
            line.way = way;
            line.unanswered += 1;
            line.refused = line.refused.filter(|first| first.comes_after(place));
        }
        true
    }

    /// The batch at `place` has its answer, or will never have one. `is_written` is false if it was
    /// refused or its fate is unknown.
    pub(super) fn answered(&mut self, place: &(LineKey, Producer), is_written: bool) {
        if let Some(line) = self.0.get_mut(&place.0) {
            line.unanswered = line.unanswered.saturating_sub(1);
            if line.unanswered == 0 && line.refused.is_none() && is_written {
                self.0.remove(&place.0);
            }
        }
        if !is_written {
            self.refuse(std::slice::from_ref(place));
        }
    }

    /// The producers have to send the batches at `places` again.
    pub(super) fn refuse(&mut self, places: &[(LineKey, Producer)]) {
        for (key, place) in places {
            let line = self.line(key, (BrokerId(0), 0));
            let first = line.refused.get_or_insert(Refused::new(place));
            if !first.stands(place) {
                line.refused = None;
            }
        }
    }

    fn line(&mut self, key: &LineKey, way: Way) -> &mut Line {
        if self.0.len() >= LINES_MAX && !self.0.contains_key(key) {
            // Drops lines without open batches: their producers have not come again.
            self.0.retain(|_, line| line.unanswered > 0);
        }
        let new = || Line {
            way,
            unanswered: 0,
            refused: None,
        };
        self.0.entry(key.clone()).or_insert_with(new)
    }
}

#[cfg(test)]
mod tests {
    use highwater_types::ProducerEpoch;

    use super::*;

    fn place(sequence: i32) -> Vec<(LineKey, Producer)> {
        let producer = Producer {
            id: ProducerId(7),
            epoch: ProducerEpoch(0),
            base_sequence: sequence,
        };
        vec![(
            ("t".to_owned(), uuid::Uuid::nil(), 0, producer.id),
            producer,
        )]
    }

    #[test]
    fn no_batch_overtakes_one_that_has_to_come_again() {
        let (one, two) = ((BrokerId(1), 1), (BrokerId(1), 2));
        let mut lines = Lines::default();
        assert!(lines.go(&place(0), one) && lines.go(&place(1), one));
        // The link breaks, and nobody has heard of it yet.
        assert!(!lines.go(&place(2), two));
        lines.refuse(&place(2));
        lines.answered(&place(0)[0], false);
        lines.answered(&place(1)[0], false);
        for late in [2, 1, 3] {
            assert!(!lines.go(&place(late), two), "{late}");
        }
        for again in 0..4 {
            assert!(lines.go(&place(again), two), "{again}");
        }
        (0..4).for_each(|sequence| lines.answered(&place(sequence)[0], true));
        assert!(lines.0.is_empty());
    }

    #[test]
    fn what_was_refused_for_want_of_space_holds_up_those_behind_it() {
        let way = (BrokerId(1), 1);
        let mut lines = Lines::default();
        lines.refuse(&place(5));
        assert!(!lines.go(&place(6), way));
        assert!(lines.go(&place(5), way) && lines.go(&place(6), way));
    }

    #[test]
    fn a_batch_that_never_comes_again_holds_nobody_up_for_ever() {
        let way = (BrokerId(1), 1);
        let mut lines = Lines::default();
        lines.refuse(&place(5));
        // It was written by another way, and the producer has gone on.
        let refused = (900..).take_while(|sequence| {
            let goes = lines.go(&place(*sequence), way);
            if !goes {
                lines.refuse(&place(*sequence));
            }
            !goes
        });
        assert_eq!(refused.count(), 5);
    }
}
