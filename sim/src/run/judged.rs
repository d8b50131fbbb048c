//! The share of the acknowledged records whose loss the final checks would have reported.

/// The records of one or more runs that were acknowledged with acks=all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Judged {
    /// The number below the final log start offset. `run/retention.rs` has checked their deletion.
    pub deleted: u64,
    /// The number that must be readable at the end.
    pub judged: u64,
    /// The number that an exemption covers, whether or not they are missing.
    pub exempt: u64,
    /// The acknowledged MQTT publishes, which the other counts leave out.
    pub mqtt_messages: Ratio,
    /// The PUBLISH packets to MQTT subscribers.
    pub mqtt_deliveries: Ratio,
}

/// How many observations are judged without any exemption.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ratio {
    /// The number that no exemption covers.
    pub judged: u64,
    /// The number of all.
    pub total: u64,
}

impl Ratio {
    pub(crate) fn count(&mut self, is_judged: bool) {
        self.judged += u64::from(is_judged);
        self.total += 1;
    }

    fn add(&mut self, other: Self) {
        self.judged += other.judged;
        self.total += other.total;
    }

    /// The judged share in percent; 100 if there are none.
    pub fn percent(self) -> f64 {
        match self.total {
            0 => 100.0,
            total => 100.0 * self.judged as f64 / total as f64,
        }
    }

    /// The counts and the share as a JSON object.
    pub fn json(self) -> serde_json::Value {
        serde_json::json!({ "judged": self.judged, "total": self.total, "percent": self.percent() })
    }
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
        self.mqtt_messages.add(other.mqtt_messages);
        self.mqtt_deliveries.add(other.mqtt_deliveries);
    }

    /// The judged records in percent of those that were not deleted; 100 if there are none.
    pub fn percent(self) -> f64 {
        let (judged, total) = (self.judged, self.judged + self.exempt);
        Ratio { judged, total }.percent()
    }
}
