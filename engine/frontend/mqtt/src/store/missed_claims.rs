//! The session keys that this broker has granted while another broker was fenced and could not be asked.

use std::collections::{BTreeMap, BTreeSet};

use highwater_types::{BrokerId, FenceEpoch, Knob, SessionKey};

/// The claims that are kept for one broker, which may never return. They take less than 1 MiB.
const CLAIMS_MAX: Knob<usize> = Knob::new("mqtt.missed.claims", 1 << 16);

/// Stands for `key` in a list of missed claims. A collision only closes another connection.
pub(crate) fn digest(key: &SessionKey) -> u32 {
    highwater_record::crc::crc32c(key.as_str().as_bytes())
}

/// The claims that each broker has missed.
#[derive(Debug, Default)]
pub(crate) struct MissedClaims(BTreeMap<BrokerId, Missed>);

/// Invariant: `forgotten <= epoch`, and `digests` is empty if they are equal.
#[derive(Debug, Default)]
struct Missed {
    /// The broker's fencing during which it has missed `digests`.
    epoch: FenceEpoch,
    digests: BTreeSet<u32>,
    /// The last fencing of which claims were dropped.
    forgotten: FenceEpoch,
}

impl MissedClaims {
    /// Records that `broker` has missed a claim to `key` during its fencing `epoch`.
    pub(crate) fn record(&mut self, broker: BrokerId, epoch: FenceEpoch, key: &SessionKey) {
        let missed = self.0.entry(broker).or_default();
        if epoch > missed.epoch {
            missed.forget();
            missed.epoch = epoch;
        }
        if missed.forgotten < missed.epoch {
            missed.digests.insert(digest(key));
        }
        if missed.digests.len() > CLAIMS_MAX.get() {
            missed.forget();
        }
        missed.check();
    }

    /// The digests of the claims that `broker` has missed after its fencing `admitted`; `None` if some
    /// were dropped.
    pub(crate) fn since(&self, broker: BrokerId, admitted: FenceEpoch) -> Option<Vec<u32>> {
        match self.0.get(&broker) {
            Some(missed) if missed.forgotten > admitted => None,
            Some(missed) if missed.epoch > admitted => Some(Vec::from_iter(missed.digests.clone())),
            _ => Some(Vec::new()),
        }
    }
}

impl Missed {
    fn forget(&mut self) {
        (self.forgotten, self.digests) = (self.epoch, BTreeSet::new());
    }

    fn check(&self) {
        let (forgotten, epoch) = (self.forgotten, self.epoch);
        assert!(forgotten <= epoch, "{forgotten:?} is after {epoch:?}");
        assert!(forgotten < epoch || self.digests.is_empty());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BROKER: BrokerId = BrokerId(2);

    fn key(number: usize) -> SessionKey {
        SessionKey::new(number.to_string().into(), "u")
    }

    #[test]
    fn a_broker_gets_only_the_claims_since_its_last_admission() {
        let mut claims = MissedClaims::default();
        claims.record(BROKER, FenceEpoch(3), &key(1));
        let expected = Some(vec![digest(&key(1))]);
        assert_eq!(claims.since(BROKER, FenceEpoch(2)), expected);
        assert_eq!(claims.since(BROKER, FenceEpoch(3)), Some(Vec::new()));
        assert_eq!(claims.since(BrokerId(3), FenceEpoch(2)), Some(Vec::new()));
    }

    #[test]
    fn claims_of_two_fencings_without_an_admission_between_them_are_unknown() {
        let mut claims = MissedClaims::default();
        claims.record(BROKER, FenceEpoch(3), &key(1));
        claims.record(BROKER, FenceEpoch(5), &key(2));
        assert_eq!(claims.since(BROKER, FenceEpoch(2)), None);
        let expected = Some(vec![digest(&key(2))]);
        assert_eq!(claims.since(BROKER, FenceEpoch(3)), expected);
    }

    #[test]
    fn too_many_claims_are_unknown_and_take_no_memory() {
        let mut claims = MissedClaims::default();
        for number in 0..2 * CLAIMS_MAX.get() {
            claims.record(BROKER, FenceEpoch(3), &key(number));
        }
        assert_eq!(claims.since(BROKER, FenceEpoch(2)), None);
        assert!(claims.0[&BROKER].digests.is_empty());
    }
}
