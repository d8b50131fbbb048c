//! The share of the acknowledged records whose loss the final checks would have reported.

/// The records of one or more runs that were acknowledged with acks=all, or to an MQTT publisher.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Judged {
    /// The number below the final log start offset. `run/retention.rs` has checked their deletion.
    pub deleted: u64,
    /// The number that must be readable at the end.
    pub judged: u64,
    /// The number that an exemption covers, whether or not they are missing.
    pub exempt: u64,
}

impl Judged {
    /// Counts one record.
    pub(crate) fn count(&mut self, offset: Option<i64>, log_start: i64, is_judged: bool) {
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
