//! The encodings of maps and sets: lists whose keys are strictly ascending.

use std::collections::{BTreeMap, BTreeSet};

use crate::field::put_len;
use crate::{BadReason, Field, Input, Output};

impl<K: Field + Ord, V: Field> Field for BTreeMap<K, V> {
    const LEN_MIN: usize = 4;

    fn put(&self, out: &mut Output) {
        put_len(self.len(), out);
        for (key, value) in self {
            key.put(out);
            value.put(out);
        }
    }

    fn take(input: &mut Input) -> Result<Self, BadReason> {
        let entries: Vec<(K, V)> = Field::take(input)?;
        if !entries.is_sorted_by(|one, next| one.0 < next.0) {
            return Err(BadReason::Invalid("key order"));
        }
        Ok(Self::from_iter(entries))
    }
}

impl<K: Field + Ord> Field for BTreeSet<K> {
    const LEN_MIN: usize = 4;

    fn put(&self, out: &mut Output) {
        put_len(self.len(), out);
        self.iter().for_each(|key| key.put(out));
    }

    fn take(input: &mut Input) -> Result<Self, BadReason> {
        Ok(BTreeMap::<K, ()>::take(input)?.into_keys().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duplicate_and_descending_keys_are_rejected() {
        let decode = |second| {
            Input::decode(
                vec![0, 0, 0, 2, 5, second].into(),
                <BTreeSet<u8> as Field>::take,
            )
        };
        assert_eq!([4, 5, 6].map(|it| decode(it).is_ok()), [false, false, true]);
    }
}
