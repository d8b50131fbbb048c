//! The contract of `Kv` on both runtimes.

use std::fs;
use std::os::unix::fs::MetadataExt;

use highwater_runtime::{KvError, KvOp};
use highwater_sim_runtime::Tear;
use highwater_tests::contract::{Draws, Real, Sim, World, kv};

#[test]
fn random_steps_on_the_simulated_store() {
    (0..60).for_each(|seed| kv::random_steps::<Sim>(seed, 300, |world, _| world.crash()));
}

#[test]
fn random_steps_on_the_simulated_store_with_power_losses() {
    let lose = |world: Sim, draws: &mut Draws| {
        let unit = draws.of(&[1, 7, 64, 512, 4096]);
        Sim(world.0.power_loss(Tear {
            unit,
            keep_percent: 50,
        }))
    };
    (0..60).for_each(|seed| kv::random_steps::<Sim>(seed, 300, lose));
}

#[test]
fn random_steps_on_rocksdb() {
    (0..8).for_each(|seed| kv::random_steps::<Real>(seed, 300, |world, _| world.crash()));
}

/// Fills a store, corrupts its files with `damage`, and returns the error from reopening it. After
/// `destroy_kv` the store must be empty.
fn open_damaged<W: World>(world: W, damage: impl Fn(&W)) -> Option<KvError> {
    let kv = world
        .runtime()
        .open_kv("index")
        .expect("an empty directory");
    let put = KvOp::Put {
        key: "k".into(),
        value: "v".into(),
    };
    kv.write(&[put]).expect("healthy");
    world.run(kv.sync()).expect("healthy");
    drop(kv);
    damage(&world);
    let refused = world.runtime().open_kv("index").err();
    world
        .runtime()
        .destroy_kv("index")
        .expect("it can be removed");
    let fresh = world
        .runtime()
        .open_kv("index")
        .expect("an empty directory");
    assert_eq!(fresh.get(b"k"), Ok(None));
    refused
}

#[test]
fn a_corrupt_simulated_store_is_reported_and_can_be_recreated() {
    let refused = open_damaged(Sim::start(1), |world| {
        world.0.sim_disk().corrupt_kv("index")
    });
    assert!(
        matches!(refused, Some(KvError::Corrupt { .. })),
        "{refused:?}"
    );
}

#[test]
fn a_corrupt_rocksdb_is_reported_and_can_be_recreated() {
    for victim in ["CURRENT", "MANIFEST", ".sst"] {
        let refused = open_damaged(Real::start(1), |world| {
            for entry in fs::read_dir(world.dir().join("index")).expect("it is a directory") {
                let path = entry.expect("an entry").path();
                if path.to_string_lossy().contains(victim) {
                    fs::write(path, b"not what RocksDB wrote").expect("it can be written");
                }
            }
        });
        assert!(
            matches!(refused, Some(KvError::Corrupt { .. })),
            "{victim}: {refused:?}"
        );
    }
}

#[test]
fn a_rocksdb_with_a_missing_table_is_reported() {
    let refused = open_damaged(Real::start(1), |world| {
        for entry in fs::read_dir(world.dir().join("index")).expect("it is a directory") {
            let path = entry.expect("an entry").path();
            if path.to_string_lossy().ends_with(".sst") {
                fs::remove_file(path).expect("it can be removed");
            }
        }
    });
    assert!(
        matches!(refused, Some(KvError::Corrupt { .. })),
        "{refused:?}"
    );
}

/// The store is created in the background, so its space is not part of any admission check.
#[test]
fn a_new_rocksdb_takes_less_than_a_mebibyte_of_disk_space() {
    let world = Real::start(1);
    let kv = world.runtime().open_kv("index").expect("healthy");
    let put = KvOp::Put {
        key: "k".into(),
        value: "v".into(),
    };
    kv.write(&[put]).expect("healthy");
    world.run(kv.sync()).expect("healthy");
    let files = fs::read_dir(world.dir().join("index")).expect("it is a directory");
    let allocated: u64 = files
        .filter_map(|file| file.ok()?.metadata().ok())
        .map(|file| file.blocks() * 512)
        .sum();
    assert!((1..1 << 20).contains(&allocated), "{allocated} bytes");
}
