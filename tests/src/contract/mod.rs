//! Contract tests for the `highwater-runtime` traits, generic over the runtime implementation.
//!
//! Each takes a seed and compares random steps with a model; a failure names the seed. Every member
//! of these traits should have a test here.

pub mod direct;
pub mod disk;
pub mod kv;
pub mod net;
pub mod objects;
pub mod power;
pub mod runtime;
mod worlds;

use std::future::Future;

use highwater_runtime::Runtime;
use highwater_sim_runtime::{SimRng, stream};
use rand_chacha::rand_core::Rng;

pub use worlds::{Real, RealTls, Sim};

/// One process on one data directory.
pub trait World: Sized {
    /// Starts a process on an empty data directory.
    fn start(seed: u64) -> Self;

    /// Returns the process's runtime.
    fn runtime(&self) -> &Runtime;

    /// Runs `main` and what it spawns until `main` is ready.
    fn run<T>(&self, main: impl Future<Output = T>) -> T;

    /// Crashes the process and starts a new one on the same data directory and page cache.
    fn crash(self) -> Self;
}

/// A seeded source of random choices for a test.
pub struct Draws(SimRng);

impl Draws {
    /// Creates a source from `seed`.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self(stream(seed, "contract"))
    }

    /// A number below `end`, which is not 0.
    pub fn below(&mut self, end: usize) -> usize {
        usize::try_from(self.0.next_u64() % end as u64).expect("below a usize")
    }

    /// One of `choices`.
    pub fn of<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }

    /// Fewer than `len_end` random bytes.
    pub fn some_bytes(&mut self, len_end: usize) -> Vec<u8> {
        let len = self.below(len_end);
        self.bytes(len)
    }

    /// `len` random bytes.
    pub fn bytes(&mut self, len: usize) -> Vec<u8> {
        let mut bytes = vec![0; len];
        self.0.fill_bytes(&mut bytes);
        bytes
    }
}
