//! Contract test of direct files: a completed write survives a crash without an fsync.

use highwater_runtime::{BLOCK_BYTES, DiskErrorKind};

use super::{Draws, World};

/// Runs `steps` random writes and reads from `seed`. `crash` ends the process between some of them.
///
/// # Panics
/// When the file breaks its contract.
pub fn random_steps<W: World>(seed: u64, steps: usize, crash: impl Fn(W) -> W) {
    let (mut draws, mut world) = (Draws::new(seed), W::start(seed));
    let missing = world.runtime().disk().open_direct("f").err();
    assert_eq!(
        missing.map(|error| error.kind),
        Some(DiskErrorKind::NotFound)
    );
    let mut content = draws.bytes(BLOCK_BYTES);
    let published = world.runtime().disk().publish("f", content.clone().into());
    world.run(published).expect("a healthy disk takes it");
    for step in 0..steps {
        if draws.below(5) == 0 {
            world = crash(world);
        }
        let file = world.runtime().disk().open_direct("f").expect("it exists");
        let from = draws.below(content.len() / BLOCK_BYTES + 1) * BLOCK_BYTES;
        let len = (1 + draws.below(4)) * BLOCK_BYTES;
        let range = from..content.len().min(from + len);
        let found = file.read(from as u64, len).expect("a healthy disk reads");
        assert!(found == content[range.clone()], "seed {seed}, step {step}");
        let blocks = draws.bytes(len);
        let written = file.write(from as u64, blocks.clone().into());
        world.run(written).expect("a healthy disk takes it");
        content.splice(range, blocks);
    }
}
