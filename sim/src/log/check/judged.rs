//! The share of the acknowledged records whose loss the final checks would have reported.

use crate::check::CheckInput;
use crate::history::Outcome;
use crate::{keyed, mqtt};

/// The records of one or more runs that were acknowledged with acks=all, or to an MQTT publisher.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Judged {
    /// The number below the final log start offset. `watch/retention.rs` has checked their deletion.
    pub deleted: u64,
    /// The number that must be readable at the end.
    pub judged: u64,
    /// The number that an exemption covers, whether or not they are missing.
    pub exempt: u64,
}

impl Judged {
    /// Counts the records of one run.
    pub fn of(evidence: &CheckInput<'_>) -> Self {
        let (history, finals) = (evidence.history, evidence.final_state);
        let mut counts = Self::default();
        for (place, sent) in &history.sent {
            let start = finals.logs[place].log_start;
            let acked = sent.iter().filter(|one| one.outcome != Outcome::Unknown);
            for record in acked.filter(|record| record.acks_all) {
                let is_exempt = record.offset.is_none() && start > 0
                    || evidence.is_loss_reported(*place)
                        && evidence.loss_exemption(*place, record).is_some();
                counts.count(record.offset, start, !is_exempt);
            }
        }
        for record in history
            .keyed
            .records
            .iter()
            .filter(|one| one.offset.is_some())
        {
            let replicas = finals.keyed.replicas.iter();
            let replicas = replicas.filter(|((place, _), _)| *place == record.place);
            let start = replicas.map(|(_, content)| content.log_start).min();
            let is_judged = keyed::check::is_judged(evidence, record.place);
            counts.count(record.offset, start.unwrap_or(0), is_judged);
        }
        for message in history.mqtt.messages.iter().filter(|one| one.is_acked) {
            let offset = message.committed.map(|(offset, _)| offset);
            let is_judged = mqtt::check::stored::is_judged(evidence, message.place);
            counts.count(
                offset,
                finals.logs.get(&message.place).map_or(0, |it| it.log_start),
                is_judged,
            );
        }
        counts
    }

    fn count(&mut self, offset: Option<i64>, log_start: i64, is_judged: bool) {
        match offset {
            Some(offset) if offset < log_start => self.deleted += 1,
            _ if is_judged => self.judged += 1,
            _ => self.exempt += 1,
        }
    }

    /// Adds the counts of another run.
    pub fn add(&mut self, other: Self) {
        self.deleted += other.deleted;
        self.judged += other.judged;
        self.exempt += other.exempt;
    }

    /// The judged records in percent of those that were not deleted; 100 if there are none.
    pub fn percent(self) -> f64 {
        match self.judged + self.exempt {
            0 => 100.0,
            all => 100.0 * self.judged as f64 / all as f64,
        }
    }
}
