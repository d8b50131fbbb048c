//! The cleaner's map from a key to its newest offset. Kafka: `SkimpyOffsetMap`.
//!
//! It stores a keyed 128-bit hash in place of each key, so its size does not depend on the keys. A
//! collision would remove a live record; the hash key is random, so a client cannot construct one.

use highwater_types::Offset;
use siphasher::sip128::SipHasher13;

/// The memory limit and the hash key of an [`OffsetMap`].
#[derive(Clone, Copy)]
pub(crate) struct OffsetMapConfig {
    pub(crate) bytes_max: u64,
    /// The random SipHash key.
    pub(crate) hash_key: [u64; 2],
}

/// An open-addressing hash table of fixed size.
///
/// Invariant: at least one slot is free, so that every probe ends.
pub(super) struct OffsetMap {
    hasher: SipHasher13,
    slots: Vec<Slot>,
    /// How many more keys fit. A tenth of the slots stays free, which keeps probes short.
    remaining_capacity: usize,
}

/// The two halves of a hash, and the offset plus one. All zero if the slot is free. It is an array
/// because `vec!` then allocates zeroed pages, which take no memory until they are used.
type Slot = [u64; 3];

/// The index of the offset in a [`Slot`].
const OFFSET: usize = 2;

impl OffsetMap {
    /// Creates a map for `key_count` keys, or for as many as fit into the limit, but at least one.
    pub(super) fn new(key_count: u64, config: OffsetMapConfig) -> Self {
        let slots_max = config.bytes_max / size_of::<Slot>() as u64;
        let slot_count = key_count.saturating_mul(2).min(slots_max).max(2) as usize;
        let capacity = slot_count - slot_count.div_ceil(10);
        assert!(
            capacity < slot_count,
            "{capacity} keys fill all {slot_count} slots"
        );
        Self {
            hasher: SipHasher13::new_with_keys(config.hash_key[0], config.hash_key[1]),
            slots: vec![[0; 3]; slot_count],
            remaining_capacity: capacity,
        }
    }

    /// Sets the offset of `key`. Returns false, and changes nothing, if the key is new and the map
    /// is full.
    pub(super) fn insert(&mut self, key: &[u8], offset: Offset) -> bool {
        let (low, high) = self.hasher.hash(key).as_u64();
        let at = self.find_slot(low, high);
        if self.slots[at][OFFSET] == 0 {
            let Some(remaining) = self.remaining_capacity.checked_sub(1) else {
                return false;
            };
            self.remaining_capacity = remaining;
        }
        self.slots[at] = [low, high, offset.0 + 1];
        true
    }

    /// The offset that was last set for `key`.
    pub(super) fn get(&self, key: &[u8]) -> Option<Offset> {
        let (low, high) = self.hasher.hash(key).as_u64();
        self.slots[self.find_slot(low, high)][OFFSET]
            .checked_sub(1)
            .map(Offset)
    }

    /// The slot with the hash whose halves are `low` and `high`, or else the free slot for it.
    fn find_slot(&self, low: u64, high: u64) -> usize {
        let len = self.slots.len();
        let mut at = ((u128::from(low) * len as u128) >> 64) as usize;
        loop {
            let [slot_low, slot_high, offset_plus_one] = self.slots[at];
            if offset_plus_one == 0 || (slot_low == low && slot_high == high) {
                return at;
            }
            at = if at + 1 == len { 0 } else { at + 1 };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(bytes_max: u64) -> OffsetMapConfig {
        OffsetMapConfig {
            bytes_max,
            hash_key: [1, 2],
        }
    }

    #[test]
    fn a_full_map_rejects_new_keys_and_still_updates_known_ones() {
        let mut map = OffsetMap::new(u64::MAX, config(24 * 100));
        let fits = |key: &u64| map.insert(&key.to_be_bytes(), Offset(*key));
        assert_eq!((0..).take_while(fits).count(), 90);
        assert!(map.insert(&7_u64.to_be_bytes(), Offset(1 << 40)));
        for key in 0..200_u64 {
            let expected = match key {
                7 => Some(Offset(1 << 40)),
                _ => (key < 90).then_some(Offset(key)),
            };
            assert_eq!(map.get(&key.to_be_bytes()), expected, "key {key}");
        }
    }

    #[test]
    fn the_smallest_map_holds_one_key() {
        let mut map = OffsetMap::new(5, config(0));
        assert!(map.insert(b"", Offset(0)));
        assert!(!map.insert(b"b", Offset(1)));
        assert_eq!((map.get(b""), map.get(b"b")), (Some(Offset(0)), None));
    }
}
