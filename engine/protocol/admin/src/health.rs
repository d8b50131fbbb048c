//! The result of a health check, as `/health`, the console and the command line get it.

use std::fmt;

use highwater_protocol_peer::{encoded, message, tagged};
use highwater_types::BrokerId;
use serde::Serialize;

message! {
    /// Requests the health of the cluster. The receiver first polls the other brokers.
    key 420, version 1: DescribeHealth {} -> Report;

    /// Ends the reasons that report what readers have lost, and returns them. It needs cluster level 3.
    key 421, version 1: AcknowledgeLosses {} -> Vec<Reason>;
}

/// How severe a problem is. The variants are ordered by severity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    /// No problem is known.
    Ok,
    /// Nothing has failed, but the configuration is a risk. It may be intended or temporary.
    Warning,
    /// Every partition has a leader, but redundancy is reduced or some requests fail.
    Degraded,
    /// This broker, the controller or a partition is unavailable, or no broker accepts writes.
    Down,
}

tagged!(Status {
    1 Ok,
    2 Warning,
    3 Degraded,
    4 Down,
});

encoded! {
    /// The result of a check. It has reasons exactly if its status is not [`Status::Ok`].
    #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
    pub struct Report {
        /// The severity of the first reason.
        pub status: Status,
        /// The problems, the most severe first.
        pub reasons: Vec<Reason>,
        /// `None` if the check did not cover the cluster, or the metadata may be stale.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub tolerated_failures: Option<ToleratedFailures>,
    }
}

encoded! {
    /// One problem. All fields but `details` and `cause` are public, and must not name a topic or a setting
    /// that differs.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
    pub struct Reason {
        /// A stable name for scripts; `docs/operators/monitoring.md` lists them.
        pub code: String,
        /// Never [`Status::Ok`].
        pub severity: Status,
        /// Whole sentences for an operator.
        pub message: String,
        /// The ids of the brokers that have the problem; empty for a problem of the cluster.
        pub brokers: Vec<u32>,
        /// The number of affected partitions, topics or settings, if `details` can name them.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub count: Option<u64>,
        /// The first few of them.
        pub details: Vec<Detail>,
        /// The last error from another system. It needs DESCRIBE on the cluster.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub cause: Option<String>,
    }
}

encoded! {
    /// A partition, a topic or a setting. In JSON it is only its text.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
    #[serde(transparent)]
    pub struct Detail {
        /// The topic on which a user needs DESCRIBE to see `text`; `None` for the cluster.
        #[serde(skip)]
        pub topic: Option<String>,
        /// For example `orders-0`.
        pub text: String,
    }
}

encoded! {
    /// How many more brokers may fail, whichever they are.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
    pub struct ToleratedFailures {
        /// With a majority of the voters left.
        pub quorum: u32,
        /// With every partition still accepting `acks=all` writes. At most `quorum`.
        pub writes: u32,
    }
}

impl Report {
    /// The report of a check that found no problem.
    pub const OK: Self = Self {
        status: Status::Ok,
        reasons: Vec::new(),
        tolerated_failures: None,
    };

    /// A report with the status [`Status::Down`] and one reason.
    #[must_use]
    pub fn down(code: &str, message: impl Into<String>) -> Self {
        let mut report = Self::OK;
        report.add(Status::Down, code, message.into());
        report
    }

    /// Whether the check found no problem.
    #[must_use]
    pub fn is_ok(&self) -> bool {
        self.status == Status::Ok
    }

    /// Whether the check found at most warnings. This decides HTTP status codes and exit codes.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        self.status <= Status::Warning
    }

    /// The codes of the reasons, in their order.
    #[must_use]
    pub fn codes(&self) -> Vec<&str> {
        self.reasons.iter().map(|it| it.code.as_str()).collect()
    }

    /// The first reason with `code`.
    #[must_use]
    pub fn reason(&self, code: &str) -> Option<&Reason> {
        self.reasons.iter().find(|it| it.code == code)
    }

    /// Adds a reason after those that are at least as severe.
    pub fn add(&mut self, severity: Status, code: &str, message: String) -> &mut Reason {
        self.status = self.status.max(severity);
        let at = self.reasons.partition_point(|it| it.severity >= severity);
        let reason = Reason {
            code: code.to_owned(),
            severity,
            message,
            brokers: Vec::new(),
            count: None,
            details: Vec::new(),
            cause: None,
        };
        self.reasons.insert(at, reason);
        &mut self.reasons[at]
    }

    /// Keeps the details for whose [`Detail::topic`] `may_describe` returns true.
    #[must_use]
    pub fn restricted(mut self, may_describe: &dyn Fn(Option<&str>) -> bool) -> Self {
        for reason in &mut self.reasons {
            reason.cause.take_if(|_| !may_describe(None));
            reason
                .details
                .retain(|it| may_describe(it.topic.as_deref()));
        }
        self
    }
}

impl Reason {
    /// Sets the brokers that have the problem.
    pub fn set_brokers(&mut self, brokers: &[BrokerId]) {
        self.brokers = brokers.iter().map(|id| id.0).collect();
    }
}

/// The message, followed by the details.
impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        if let Some(cause) = &self.cause {
            write!(f, " Cause: {}.", cause.trim_end_matches('.'))?;
        }
        let names: Vec<&str> = self.details.iter().map(|it| it.text.as_str()).collect();
        match self.count.unwrap_or(0).saturating_sub(names.len() as u64) {
            _ if names.is_empty() => Ok(()),
            0 => write!(f, " Affected: {}.", names.join(", ")),
            more => write!(f, " Affected: {} and {more} more.", names.join(", ")),
        }
    }
}

impl fmt::Display for ToleratedFailures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { quorum, writes } = self;
        write!(f, "{writes} for acks=all writes, {quorum} for the quorum")
    }
}
