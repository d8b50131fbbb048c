//! What a broker contributes to decisions that delete data on all replicas (ADR 48).

use std::collections::BTreeMap;

/// A broker's settings file, volume and clock, as of its registration. Any of them may be wrong, so
/// brokers compare them, and delete only what a majority would delete.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeletionInputs {
    /// Those of its startup settings that delete or protect data, by canonical name.
    pub settings: BTreeMap<String, String>,
    /// The size of the data directory's file system in bytes, if it is known and limited.
    pub volume_bytes: Option<u64>,
    /// Its wall clock, in ms since the Unix epoch.
    pub wall_ms: i64,
}

/// The lowest of `limits` that a majority does not exceed: what this limit deletes, a majority would
/// delete too. Of two, it is the greater. `None` if there is no limit.
pub fn majority_limit<T: Ord>(limits: impl IntoIterator<Item = T>) -> Option<T> {
    let mut limits = Vec::from_iter(limits);
    limits.sort();
    let index = limits.len() / 2;
    limits.into_iter().nth(index)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_minority_neither_lowers_nor_raises_the_limit() {
        let cases: [(&[u8], _); 6] = [
            (&[], None),
            (&[1], Some(1)),
            (&[1, 5], Some(5)),
            (&[5, 1, 5], Some(5)),
            (&[5, 9, 5], Some(5)),
            (&[1, 1, 5, 5], Some(5)),
        ];
        for (limits, expected) in cases {
            assert_eq!(
                majority_limit(limits.iter().copied()),
                expected,
                "{limits:?}"
            );
        }
    }
}
