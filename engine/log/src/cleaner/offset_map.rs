//! The cleaner's map from a key to its newest offset. Kafka: `SkimpyOffsetMap`.
//!
//! It stores a keyed 128-bit hash in place of each key, so its size does not depend on the keys. A
//! collision would remove a live record; the hash key is random, so a client cannot construct one.

use highwater_types::Offset;
use siphasher::sip128::SipHasher13;

/// The two halves of a hash, and the offset plus one. All zero if the slot is free.
type Slot = [u64; 3];

/// An open-addressing hash table of fixed size.
pub(super) struct OffsetMap {
    hasher: SipHasher13,
    slots: Vec<Slot>,
    /// How many more keys fit. A tenth of the slots stays free, which keeps probes short.
    room: usize,
}

impl OffsetMap {
    /// Creates a map for `key_count` keys, or for as many as fit into `bytes_max`, but at least one.
    pub(super) fn new(key_count: u64, bytes_max: u64, secret: (u64, u64)) -> Self {
        let slots_max = bytes_max / size_of::<Slot>() as u64;
        let slot_count = key_count.saturating_mul(2).min(slots_max).max(2) as usize;
        Self {
            hasher: SipHasher13::new_with_keys(secret.0, secret.1),
            slots: vec![[0; 3]; slot_count],
            room: slot_count - slot_count.div_ceil(10),
        }
    }

    /// Sets the offset of `key`. Returns false, and changes nothing, if the key is new and the map
    /// is full.
    pub(super) fn insert(&mut self, key: &[u8], offset: Offset) -> bool {
        let (at, (low, high)) = self.find(key);
        if self.slots[at][2] == 0 {
            let Some(room) = self.room.checked_sub(1) else {
                return false;
            };
            self.room = room;
        }
        self.slots[at] = [low, high, offset.0 + 1];
        true
    }

    /// The offset that was last set for `key`.
    pub(super) fn get(&self, key: &[u8]) -> Option<Offset> {
        self.slots[self.find(key).0][2].checked_sub(1).map(Offset)
    }

    /// The slot that holds `key`, or else the free slot where it belongs, and the key's hash.
    fn find(&self, key: &[u8]) -> (usize, (u64, u64)) {
        let (low, high) = self.hasher.hash(key).as_u64();
        let len = self.slots.len();
        let mut at = ((u128::from(low) * len as u128) >> 64) as usize;
        loop {
            let slot = &self.slots[at];
            if slot[2] == 0 || (slot[0] == low && slot[1] == high) {
                return (at, (low, high));
            }
            at = if at + 1 == len { 0 } else { at + 1 };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_map_rejects_new_keys_and_still_updates_known_ones() {
        let mut map = OffsetMap::new(u64::MAX, 24 * 100, (1, 2));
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
        let mut map = OffsetMap::new(5, 0, (1, 2));
        assert!(map.insert(b"", Offset(0)));
        assert!(!map.insert(b"b", Offset(1)));
        assert_eq!((map.get(b""), map.get(b"b")), (Some(Offset(0)), None));
    }
}
