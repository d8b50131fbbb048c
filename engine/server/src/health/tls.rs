//! Reports the problems of the brokers' TLS files, which only the production runtime reads.

use super::facts::{Brokers, id_list};
use super::{Report, Status};

/// A problem with the TLS files of a listener, or of the connections between brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsProblem {
    /// Changed files were rejected, and the previous ones are still in use.
    ReloadFailed,
    /// A revocation list is past its next update.
    CrlExpired,
}

/// Returns whether this broker has a problem now. It must not block.
pub type TlsProbe = Box<dyn Fn(TlsProblem) -> bool + Send + Sync>;

/// Each problem with its reason code, description and remedy.
const PROBLEMS: [(TlsProblem, &str, &str, &str); 2] = [
    (
        TlsProblem::ReloadFailed,
        "tls_reload_failed",
        "A changed certificate, truststore or revocation list was rejected",
        "The previous files stay in use, but a restart may fail. Correct the file that the log names.",
    ),
    (
        TlsProblem::CrlExpired,
        "crl_expired",
        "A revocation list in ssl.crl.location has expired",
        "It still applies, but may lack recent revocations. Get a current list from the CA.",
    ),
];

/// The reason codes of the problems that this broker has now.
pub(super) fn codes(probe: &TlsProbe) -> Vec<String> {
    let present = PROBLEMS.iter().filter(|(problem, ..)| probe(*problem));
    present.map(|(_, code, ..)| (*code).to_owned()).collect()
}

pub(super) fn assess(brokers: &Brokers, report: &mut Report) {
    for (_, code, what, remedy) in PROBLEMS {
        let affected = brokers
            .iter()
            .filter(|(_, it)| it.tls_problems.iter().any(|name| name == code));
        let affected = Vec::from_iter(affected.map(|(id, _)| *id));
        if !affected.is_empty() {
            let message = format!("{what} (brokers {}). {remedy}", id_list(&affected));
            report
                .add(Status::Warning, code, message)
                .set_brokers(&affected);
        }
    }
}
