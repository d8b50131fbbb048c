//! The result of a health check.

use serde::Serialize;

/// How severe a problem is. The variants are ordered by severity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    /// No problem is known.
    Ok,
    /// Every partition has a leader, but redundancy is reduced or some requests fail.
    Degraded,
    /// This broker, the controller or a partition is unavailable.
    Down,
}

/// One problem.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Reason {
    /// A stable name for scripts; `docs/operators/monitoring.md` lists them.
    pub code: &'static str,
    /// Whole sentences for an operator.
    pub message: String,
}

/// The result of a check. It has reasons exactly if its status is not [`Status::Ok`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Report {
    /// The status of the most severe reason.
    pub status: Status,
    /// The problems, the most severe first.
    pub reasons: Vec<Reason>,
}

impl Report {
    /// The report of a check that found no problem.
    pub const OK: Self = Self {
        status: Status::Ok,
        reasons: Vec::new(),
    };

    /// A report with the status [`Status::Down`] and one reason.
    #[must_use]
    pub fn down(code: &'static str, message: impl Into<String>) -> Self {
        let mut report = Self::OK;
        report.add(Status::Down, code, message.into());
        report
    }

    /// Whether the check found no problem.
    #[must_use]
    pub fn is_ok(&self) -> bool {
        self.status == Status::Ok
    }

    /// The codes of the reasons, in their order.
    #[must_use]
    pub fn codes(&self) -> Vec<&'static str> {
        self.reasons.iter().map(|reason| reason.code).collect()
    }

    pub(super) fn add(&mut self, status: Status, code: &'static str, message: String) {
        self.status = self.status.max(status);
        self.reasons.push(Reason { code, message });
    }
}
