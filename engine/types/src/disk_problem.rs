//! Why a broker's disk cannot keep up with those of its peers (ADR 51).

/// A broker with such a disk is degraded: it leads and stays in an ISR only where it is needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskProblem {
    /// Its fsyncs take far longer than those of the other brokers.
    Slow,
    /// It has too little free space to accept Produce requests.
    Full,
}
