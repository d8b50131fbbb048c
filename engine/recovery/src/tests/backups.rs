//! Verifies and restores a backup of a simulated cluster.

use highwater_metadata::ConfigsChange;
use highwater_metadata::state::BudgetAccess;
use highwater_remote::{BackupCatalog, ClusterStore};
use highwater_runtime::ObjectsConfig;
use highwater_types::{ClusterLevel, Verification, VerifyCursor};

use super::*;

pub(super) const URL: &str = "s3://bucket";

/// Runs `test` on a backup of `t`, which has "abcdef" in six tiered chunks and "g" only locally.
fn with_backup(test: impl AsyncFnOnce(&TestRuntime, &TestRuntime, RestoreOptions)) {
    let world = TestRuntime::new(1);
    let pairs = |all: &[(&str, &str)]| {
        Vec::from_iter(
            all.iter()
                .map(|it| (it.0.to_owned(), Some(it.1.to_owned()))),
        )
    };
    let settings = [
        ("remote.storage.url", URL),
        ("log.retention.check.interval.ms", "1000"),
    ];
    world.block_on(async {
        let cluster = TestCluster::start(&world, 1, &settings).await;
        let (broker, tiered) = (cluster.broker(1), ("remote.storage.enable", "true"));
        let configure = async |setting| {
            let all = pairs(&[tiered, setting]);
            let changed = broker.metadata().alter_topic_configs(
                "t",
                ConfigsChange::Replace(&all),
                BudgetAccess::Allowed,
                false,
            );
            changed.await.expect("it is valid");
        };
        produce(&world, broker, "t", "a").await;
        configure(("local.retention.ms", "1000")).await;
        for value in ["b", "c", "d", "e", "f"] {
            produce(&world, broker, "t", value).await;
        }
        world.sleep(SETTLE).await;
        configure(("remote.log.copy.disable", "true")).await;
        produce(&world, broker, "t", "g").await;
        let schedule = pairs(&[("backup.interval.ms", "3600000")]);
        let changed =
            broker
                .metadata()
                .alter_broker_configs(None, ConfigsChange::Replace(&schedule), false);
        changed.await.expect("it is valid");
        world.sleep(SETTLE).await;
        assert_eq!(world.sim_objects().urls(".chunk").len(), 7);
        test(&world, &wiped(broker.machine()), options()).await;
    });
}

pub(super) fn options() -> RestoreOptions {
    RestoreOptions {
        store: ObjectsConfig {
            url: URL.to_owned(),
            ..ObjectsConfig::default()
        },
        tier_store: None,
        cluster_id: None,
        backup: None,
        topics: Vec::new(),
        node_id: BrokerId(1),
        is_drill: true,
        salvages: false,
        checks_space: true,
        supported: LevelRange::RELEASED,
    }
}

pub(super) fn wiped(machine: &TestRuntime) -> TestRuntime {
    machine.kill().sim_disk().kill();
    machine.sim_disk().wipe();
    machine.kill()
}

fn first_backup(catalog: &BackupCatalog) -> (&ClusterStore, Verification) {
    (
        catalog.store_of(1).expect("it is listed"),
        Verification {
            backup: 1,
            ..Verification::default()
        },
    )
}

/// The damaged objects, and the number of steps.
async fn verify(world: &TestRuntime, options: &RestoreOptions) -> (Vec<String>, usize) {
    let catalog = open_backups(world, &options.store, None, SETTLE)
        .await
        .expect("there is a backup");
    let (store, mut found) = first_backup(&catalog);
    let (mut next, mut damaged, mut step_count) = (Some(VerifyCursor::default()), Vec::new(), 0);
    while let Some(cursor) = next {
        let step = store
            .verify_step(&mut found, cursor, options.supported)
            .await
            .expect("the store is up");
        damaged.extend(step.damaged.into_iter().map(|it| it.0));
        (next, step_count) = (step.next, step_count + 1);
    }
    damaged.dedup();
    (damaged, step_count)
}

#[test]
fn a_restore_survives_store_errors_and_a_power_loss_and_then_needs_no_object_of_the_source() {
    with_backup(async |world, machine, options| {
        let objects = world.sim_objects();
        let source = objects.urls("");
        objects.set_faults(|it| it.fail_permille = 400);
        let restored = restore(machine, &options, &|_, _| true)
            .await
            .expect("errors are retried");
        objects.set_faults(|it| it.fail_permille = 0);
        assert_eq!(objects.urls(&restored.source_cluster_id), source);
        source.iter().for_each(|it| drop(objects.remove(it)));

        let machine = machine.power_loss(Tear::default());
        let broker = TestBroker::start(&machine, NodeConfig::single_node(&[])).await;
        produce(world, &broker, "t", "h").await;
        assert_eq!(records(world, &broker).await, "abcdefgh");
        assert_eq!(
            objects.urls("/backups/").len(),
            0,
            "a drill has no schedule"
        );
    });
}

#[test]
fn verify_and_restore_name_any_damaged_object() {
    with_backup(async |world, machine, options| {
        let (objects, mut machine, mut named_count) = (world.sim_objects(), machine.clone(), 0);
        objects.set_faults(|it| it.latency = Duration::from_secs(4));
        assert_eq!(verify(world, &options).await, (Vec::new(), 2));
        for url in objects.urls("") {
            let intact = objects.read(&url).expect("it exists");
            for damage in 0..4 {
                match damage {
                    0 => objects.corrupt(&url, 0),
                    1 => objects.corrupt(&url, intact.len() - 1),
                    2 if !url.contains("/backups/") => drop(objects.remove(&url)),
                    _ => objects.insert(&url, intact.slice(..intact.len() / 2)),
                }
                machine = wiped(&machine);
                let named = match restore(&machine, &options, &|_, _| true).await {
                    Err(RestoreError::Store(error)) => vec![error.url],
                    other => other.map(|_| Vec::new()).expect("only objects are damaged"),
                };
                assert_eq!(verify(world, &options).await.0, named, "{url}");
                named_count += usize::from(named == [url.as_str()]);
                objects.insert(&url, intact.clone());
            }
        }
        // Seven chunks, two roots, the contents and the summary. The others are outdated roots.
        assert_eq!(named_count, 4 * 11);
    });
}

#[test]
fn the_records_of_an_old_backup_keep_their_age_on_disk_and_in_the_tier() {
    with_backup(async |world, machine, options| {
        machine.step_wall_ms(8 * 24 * 3_600_000);
        let restored = restore(machine, &options, &|_, _| true).await;
        assert_eq!(restored.expect("it is intact").expiring_topics, ["t"]);
        let settings = [("log.retention.check.interval.ms", "1000")];
        let broker = TestBroker::start(&machine.kill(), NodeConfig::single_node(&settings)).await;
        world.sleep(10 * SETTLE).await;
        assert_eq!(records(world, &broker).await, "abcdefg");
    });
}

#[test]
fn an_interrupted_restore_deletes_its_copies() {
    with_backup(async |world, machine, options| {
        let objects = world.sim_objects();
        let before = objects.urls("");
        let restored = restore(machine, &options, &|_, _| objects.urls("") == before).await;
        assert!(matches!(restored, Err(RestoreError::Interrupted)));
        assert_eq!(objects.urls(""), before);
    });
}

#[test]
fn a_salvaged_partition_starts_after_the_damage() {
    for (damaged, start, expected) in [(2, 2, "cdefgh"), (6, 6, "gh"), (0, 7, "h")] {
        with_backup(async |world, machine, options| {
            // The chunk of the backup sorts before the six of the tier.
            let objects = world.sim_objects();
            objects.corrupt(&objects.urls(".chunk")[damaged], 0);
            let options = RestoreOptions {
                salvages: true,
                ..options
            };
            let restored = restore(machine, &options, &|_, _| true)
                .await
                .expect("it skips the damage");
            assert_eq!(
                restored.salvaged,
                [("t-0".to_owned(), highwater_types::Offset(start))]
            );
            let broker = TestBroker::start(&machine.kill(), NodeConfig::single_node(&[])).await;
            produce(world, &broker, "t", "h").await;
            assert_eq!(records_from(world, &broker, start).await, expected);
        });
    }
}

#[test]
fn only_a_release_that_supports_the_level_verifies_restores_and_recovers() {
    for other in [ClusterLevel(1), ClusterLevel::TESTING] {
        with_backup(async |world, machine, mut options| {
            options.supported = LevelRange {
                min: other,
                max: other,
            };
            let (others, new) = (options.supported, LevelRange::RELEASED);
            let expected = others.check(new.max).expect_err("it differs").to_string();
            let catalog = open_backups(world, &options.store, None, SETTLE)
                .await
                .expect("it exists");
            let (store, mut found) = first_backup(&catalog);
            let verified = store
                .verify_step(&mut found, VerifyCursor::default(), others)
                .await;
            assert!(verified.is_err_and(|it| it.to_string().contains(&expected)));
            let restored = restore(machine, &options, &|_, _| true).await;
            assert!(matches!(restored, Err(RestoreError::Level(_))));
            assert_eq!(machine.disk().list(""), Ok(Vec::new()));

            options.supported = new;
            restore(machine, &options, &|_, _| true)
                .await
                .expect("it is supported");
            let machine = machine.kill();
            let opened = Survivor::open(machine.handle(), others).await;
            assert!(opened.is_err_and(|it| it.to_string() == expected));
            let survivor = Survivor::open(machine.handle(), new)
                .await
                .expect("it is supported");
            let plan = plan_recovery(&[survivor], Vec::new()).expect("it is supported");
            assert_eq!(plan.metadata.level(), new.max);
        });
    }
}

#[test]
fn nodes_that_were_all_restored_from_one_backup_are_not_ready() {
    with_backup(async |world, first, mut options| {
        let machines = [first.clone(), world.machine(2), world.machine(3)];
        for (machine, node) in machines.iter().zip(1..) {
            options.node_id = BrokerId(node);
            restore(machine, &options, &|_, _| true)
                .await
                .expect("no fault");
        }
        let [one, two, three] = machines.map(|it| it.kill());
        for broker in start(world, [(1, &one), (2, &two), (3, &three)]).await {
            assert_eq!(broker.server().readiness().codes(), ["cluster_conflict"]);
            assert!(!broker.server().health().is_healthy());
        }
    });
}

#[test]
fn a_restore_of_compressed_records_needs_about_the_space_of_the_original() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let settings = [("remote.storage.url", URL), ("backup.interval.ms", "10000")];
        let cluster = TestCluster::start(&world, 1, &settings).await;
        let mut client = cluster.kafka_client(1).await;
        client.auto_create("t").await;
        let batch = highwater_testbed::packed(&batch_of(&[&"x".repeat(500_000)]));
        for _ in 0..60 {
            client.send_batches("t", &[&[0]], &batch, -1).await;
            assert_eq!(client.produced().await.error_code, 0);
        }
        world.sleep(2 * SETTLE).await;
        let machine = wiped(cluster.broker(1).machine());
        machine.sim_disk().set_free(10 << 20);
        let options = RestoreOptions {
            checks_space: false,
            ..options()
        };
        let restored = restore(&machine, &options, &|_, _| true)
            .await
            .expect("it fits");
        assert!((1_000..1 << 20).contains(&restored.local_len));
    });
}
