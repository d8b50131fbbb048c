//! Validates the acknowledgements that a request has for one partition.

use std::ops::Range;

use highwater_types::Offset;

/// More ranges than a member can have acquired in one partition.
const RANGES_MAX: usize = 1 << 15;

/// What a member reports about a record. Source: KIP-932, KIP-1222.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AcknowledgeType {
    /// The offset has no record.
    Gap,
    Accept,
    Release,
    Reject,
    /// Restarts the acquisition lock.
    Renew,
}

/// Why the acknowledgements of a partition have failed. Except in the last two cases, none of them
/// took effect. Records that are not complete are delivered again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AcknowledgeError {
    #[error("The acknowledgement batches are out of order, or have invalid offsets or types.")]
    Malformed,
    #[error("An acknowledged offset is beyond the records that were delivered.")]
    NotDelivered,
    #[error("The member does not hold the acquisition lock of an acknowledged record.")]
    NotAcquired,
    #[error("The group has share.renew.acknowledge.enable=false.")]
    RenewDisabled,
    #[error("The partition's leader has changed, or the group's offsets were reset or deleted.")]
    Fenced,
    #[error("The group coordinator has not confirmed the write of the acknowledgements.")]
    NotStored,
}

/// Ascending, disjoint ranges of offsets, none of which is empty.
#[derive(Debug)]
pub(crate) struct Acknowledgements(pub(super) Vec<(Range<Offset>, AcknowledgeType)>);

impl Acknowledgements {
    /// Parses batches of a first offset, a last offset, and one type for all offsets or for each.
    /// `is_renewal` is the request's `IsRenewAck`.
    pub(crate) fn parse(
        batches: &[(i64, i64, &[i8])],
        is_renewal: bool,
    ) -> Result<Self, AcknowledgeError> {
        let (mut ranges, mut end) = (Vec::new(), 0);
        for &(first, last, types) in batches {
            let is_ordered = end <= first && first <= last && last < i64::MAX;
            if !is_ordered || types.len() != 1 && types.len() as i64 != last - first + 1 {
                return Err(AcknowledgeError::Malformed);
            }
            end = last + 1;
            let mut next = Offset(first.cast_unsigned());
            for run in types.chunk_by(i8::eq) {
                let kind = match run[0] {
                    _ if ranges.len() == RANGES_MAX => return Err(AcknowledgeError::Malformed),
                    0 => AcknowledgeType::Gap,
                    1 => AcknowledgeType::Accept,
                    2 => AcknowledgeType::Release,
                    3 => AcknowledgeType::Reject,
                    4 if is_renewal => AcknowledgeType::Renew,
                    _ => return Err(AcknowledgeError::Malformed),
                };
                let count = if types.len() == 1 {
                    end.abs_diff(first)
                } else {
                    run.len() as u64
                };
                ranges.push((next..next.plus(count), kind));
                next = next.plus(count);
            }
        }
        Ok(Self(ranges))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_batches_are_rejected() {
        let cases: [&[(i64, i64, &[i8])]; 8] = [
            &[(-1, 0, &[1])],
            &[(3, 2, &[1])],
            &[(0, i64::MAX, &[1])],
            &[(0, 0, &[])],
            &[(0, 2, &[1, 1])],
            &[(0, 1, &[1, 5])],
            &[(0, 0, &[4])],
            &[(0, 1, &[1]), (1, 2, &[1])],
        ];
        for batches in cases {
            assert!(
                Acknowledgements::parse(batches, false).is_err(),
                "{batches:?}"
            );
        }
    }
}
