//! The timeline of an application's test. Its failure names no subject, so one is inferred.

use std::collections::BTreeMap;

use crate::event::{Event, EventKind};
use crate::events::partition_in;
use crate::model::Timeline;
use crate::recorder::Recording;
use crate::subject::{Subject, Violation};

impl Recording {
    /// The timeline of a test so far. The steps to its `failure` follow the first acknowledged record
    /// that was lost, or else a duplicate, or else the changes of one partition.
    pub fn test_timeline(&self, title: String, failure: Option<String>) -> Timeline {
        let mut timeline = self.timeline(title, String::new(), None);
        timeline.is_test = true;
        if let Some(detail) = failure {
            let names = Vec::from_iter(timeline.partitions.iter().map(|it| it.name.clone()));
            let partition = partition_in(&detail, &names).unwrap_or(timeline.selected);
            let subject = lost_record(&timeline.events)
                .or_else(|| duplicate(&timeline.events))
                .unwrap_or_else(|| Subject::default().partition(&names[partition]));
            let violation = Violation {
                detail,
                subject,
                ..Violation::default()
            };
            self.explain(&mut timeline, violation, &names);
        }
        timeline
    }
}

fn lost_record(events: &[Event]) -> Option<Subject> {
    let (name, offsets) = events.iter().find(|it| it.is_lost)?.records.first()?;
    Some(Subject::default().partition(name).offset(offsets.end - 1))
}

/// The first value that another batch appends again after a fault, outside the internal topics.
fn duplicate(events: &[Event]) -> Option<Subject> {
    let fault = events.iter().position(|it| it.kind == EventKind::Fault)?;
    let mut batches = BTreeMap::new();
    for (index, event) in events.iter().enumerate() {
        for (name, _, value) in event.appended().filter(|it| !it.0.starts_with("__")) {
            // The retry of an idempotent producer has the offsets of the first batch.
            let first = *batches.entry((name, value)).or_insert(&event.records);
            if index > fault && *first != event.records {
                return Some(Subject {
                    value: Some(value),
                    ..Subject::default().partition(name)
                });
            }
        }
    }
    None
}
