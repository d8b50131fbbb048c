//! Named random streams. Drawing from one stream never affects another.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Infallible, Rng, SeedableRng, TryRng};

thread_local! {
    /// The ChaCha nonce of all streams on this thread.
    static NONCE: Cell<u64> = const { Cell::new(0) };

    /// See [`with_stream_seeds`].
    static SEEDS: RefCell<Option<StreamSeeds>> = const { RefCell::new(None) };
}

/// The seeds of streams, by name.
pub type StreamSeeds = BTreeMap<String, u64>;

/// A random stream; see [`stream`].
#[derive(Clone, Debug)]
pub struct SimRng(ChaCha8Rng);

impl SimRng {
    fn current(&mut self) -> &mut ChaCha8Rng {
        if self.0.get_stream() != NONCE.get() {
            self.0.set_stream(NONCE.get());
        }
        &mut self.0
    }
}

impl TryRng for SimRng {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        self.current().try_next_u32()
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        self.current().try_next_u64()
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        self.current().try_fill_bytes(bytes)
    }
}

/// Makes all further draws on this thread, from existing and new streams, depend on `seed` too.
/// A thread starts with 0.
pub fn reseed_streams(seed: u64) {
    NONCE.set(seed);
}

/// Calls `draw`. Each stream that it creates takes its seed from `seeds`, or else is added there.
pub fn with_stream_seeds<T>(seeds: &mut StreamSeeds, draw: impl FnOnce() -> T) -> T {
    SEEDS.set(Some(std::mem::take(seeds)));
    let drawn = draw();
    *seeds = SEEDS.take().expect("the calls are not nested");
    drawn
}

/// Returns the stream `name` for the run `seed`.
pub fn stream(seed: u64, name: &str) -> SimRng {
    let seed = SEEDS.with_borrow_mut(|seeds| match seeds {
        Some(seeds) => *seeds.entry(name.to_owned()).or_insert(seed),
        None => seed,
    });
    let mut key = [0; 32];
    for (part, chunk) in key.as_chunks_mut::<8>().0.iter_mut().enumerate() {
        let mut hash =
            0xcbf2_9ce4_8422_2325_u64 ^ (part as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        for byte in seed.to_be_bytes().iter().chain(name.as_bytes()) {
            hash = (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3);
            hash ^= hash >> 29;
        }
        chunk.copy_from_slice(&hash.to_be_bytes());
    }
    SimRng(ChaCha8Rng::from_seed(key))
}

/// Returns true with a probability of `permille` per mille. A rate of 0 consumes no randomness.
pub fn chance(rng: &mut SimRng, permille: u32) -> bool {
    permille > 0 && rng.next_u64() % 1_000 < u64::from(permille)
}

/// A number in `[low, high]`.
pub fn between(rng: &mut SimRng, low: u64, high: u64) -> u64 {
    assert!(low <= high, "empty range [{low}, {high}]");
    low + rng.next_u64() % (high - low + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reseeding_changes_the_next_draw_of_existing_and_new_streams() {
        let draws = |seed| {
            let mut existing = stream(1, "a");
            existing.next_u64();
            reseed_streams(seed);
            let draws = (existing.next_u64(), stream(1, "b").next_u64());
            reseed_streams(0);
            draws
        };
        assert_eq!(draws(1), draws(1));
        assert_ne!(draws(0).0, draws(1).0);
        assert_ne!(draws(0).1, draws(1).1);
    }
}
