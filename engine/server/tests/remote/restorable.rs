//! A complete backup can be restored: damaged objects, verification, a second store and encryption.

use admin::{CreateBackup, DeleteBackup, DescribeBackup, VerifyBackup};
use highwater_recovery::{RestoreOptions, restore};
use highwater_runtime::ObjectsConfig;
use highwater_types::{LevelRange, VerifyCursor};

use super::backups::{back_up, ids};
use super::*;

const OWN_STORE: &str = "backup.storage.url=s3://backups";
const KEY: &str = "0123456789abcdef0123456789abcdef";
const OTHER_KEY: &str = "fedcba9876543210fedcba9876543210";

/// Creates `t`, with three tiered chunks and the offsets 30 to 39 only on disk, and changes `settings`.
async fn prepare(world: &World, settings: &str) {
    world.cold_topic().await;
    world.alter("t", "local.retention.ms=").await.unwrap();
    world.write(30..40).await;
    world.alter("", settings).await.unwrap();
}

/// The URLs of the chunks that contain all of `parts`.
fn chunks(world: &World, parts: &[&str]) -> Vec<String> {
    let mut urls = world.objects().urls(".chunk");
    urls.retain(|url| parts.iter().all(|it| url.contains(it)));
    urls
}

/// Restores the newest backup, and starts its broker. A failed restore must have written nothing.
async fn restore_newest(world: &World, url: &str, key: Option<&str>) -> Result<TestBroker, String> {
    let store = |url: &str| ObjectsConfig {
        url: url.to_owned(),
        ..ObjectsConfig::default()
    };
    let options = RestoreOptions {
        store: ObjectsConfig {
            encryption_key: key.map(Into::into),
            ..store(url)
        },
        tier_store: key.is_none().then(|| store("s3://new")),
        cluster_id: None,
        backup: None,
        topics: Vec::new(),
        node_id: highwater_types::BrokerId(1),
        is_drill: true,
        salvages: false,
        checks_space: true,
        supported: LevelRange::RELEASED,
    };
    let machine = world.runtime.machine(9);
    let before = chunks(world, &[url]).len();
    if let Err(error) = restore(&machine, &options, &|_, _| true).await {
        assert_eq!(machine.disk().list(""), Ok(Vec::new()), "{error}");
        assert!(world.objects().urls("s3://new").is_empty());
        return Err(error.to_string());
    }
    let broker = TestBroker::start(&machine.kill(), NodeConfig::single_node(&[])).await;
    let state = broker.metadata().state();
    let stored = state.cluster_configs();
    assert!(stored.values().all(|it| it.secret().is_none()));
    assert_eq!(
        stored.contains_key("backup.encryption.required"),
        key.is_some()
    );
    assert!(chunks(world, &[url]).len() <= before);
    Ok(broker)
}

/// Restores the newest backup, and expects all records.
async fn restore_from(world: &World, url: &str, key: Option<&str>) -> Result<(), String> {
    let broker = restore_newest(world, url, key).await?;
    let mut client = KafkaClient::connect(&world.runtime, &broker.kafka_address()).await;
    assert_eq!(
        client.read("t", 0).await,
        Vec::from_iter((0..40).map(|it| (it, it.to_string())))
    );
    Ok(())
}

async fn damaged_count(world: &World, id: u64) -> usize {
    let cursor = VerifyCursor::default();
    let step = world.admin(VerifyBackup { id, cursor }).await.unwrap();
    world.pass(2).await;
    step.damaged.len()
}

#[test]
fn a_missing_or_truncated_chunk_of_the_previous_backup_is_uploaded_again() {
    for (settings, url, writer) in [
        ("", "s3://bucket", "/backup-"),
        (OWN_STORE, "s3://backups", "/backup-"),
        (OWN_STORE, "s3://backups", "/tier-"),
    ] {
        run(async |world| {
            prepare(world, settings).await;
            back_up(world, false).await;
            world.objects().remove(&chunks(world, &[url, writer])[0]);
            assert!(back_up(world, false).await.uploaded_len > 0);
            world
                .objects()
                .insert(&chunks(world, &[url, writer])[0], "short".into());
            back_up(world, false).await;
            restore_from(world, url, None).await.unwrap();
        });
    }
}

#[test]
fn scheduled_verification_warns_of_a_corrupt_chunk_until_a_backup_has_replaced_it() {
    for writer in ["/backup-", "/tier-"] {
        run(async |world| {
            prepare(
                world,
                &format!("{OWN_STORE} backup.verify.interval.ms=60000"),
            )
            .await;
            back_up(world, false).await;
            world
                .objects()
                .corrupt(&chunks(world, &["s3://backups", writer])[0], 0);
            world.pass(30).await;
            assert_eq!(world.warnings(), "");
            assert!((30..36).contains(&world.metric(Metric::BackupVerificationAge).await));
            world.pass(30).await;
            assert_eq!(world.warnings(), "backup_damaged");
            assert_eq!(world.metric(Metric::BackupDamaged).await, 1);
            back_up(world, false).await;
            world.pass(15).await;
            assert_eq!(world.warnings(), "");
            restore_from(world, "s3://backups", None).await.unwrap();
        });
    }
}

#[test]
fn no_backup_completes_with_a_tiered_chunk_that_was_found_corrupt() {
    run_on(three("3"), async |world| {
        prepare(world, "").await;
        back_up(world, false).await;
        let url = &chunks(world, &["/tier-"])[1];
        world.objects().corrupt(url, 0);
        assert_eq!(damaged_count(world, 1).await, 1);
        world.admin(CreateBackup { is_full: false }).await.unwrap();
        world.settle().await;
        let failure = world.admin(DescribeBackup {}).await.unwrap().state.failure;
        assert!(
            failure
                .unwrap()
                .error
                .unwrap()
                .contains("t-0 before offset 20")
        );
        assert_eq!(world.warnings(), "backup_failed backup_damaged");
        world.objects().corrupt(url, 0);
        assert_eq!(damaged_count(world, 1).await, 0);
        assert_eq!(world.warnings(), "backup_failed");
    });
}

#[test]
fn a_standalone_backup_copies_each_tiered_chunk_once_and_outlasts_the_tier() {
    run_on(three("3"), async |world| {
        prepare(world, OWN_STORE).await;
        let first = back_up(world, false).await;
        assert_eq!(first.uploaded_len, first.stored_len);
        for url in world.objects().urls("s3://bucket/") {
            world.objects().remove(&url);
        }
        assert_eq!(back_up(world, false).await.uploaded_len, 0);
        assert_eq!(world.admin(DeleteBackup { id: 1 }).await, Ok(true));
        world.pass(30).await;
        restore_from(world, "s3://backups", None).await.unwrap();
    });
}

#[test]
fn two_stores_at_one_url_each_delete_only_their_own_objects() {
    run(async |world| {
        prepare(world, "").await;
        back_up(world, false).await;
        world
            .alter("", "backup.storage.url=s3://bucket")
            .await
            .unwrap();
        back_up(world, false).await;
        assert_eq!(ids(world).await, [1, 2]);
        assert_eq!(damaged_count(world, 1).await, 0);
        for (id, chunk_count) in [(1, 7), (2, 6)] {
            assert_eq!(world.admin(DeleteBackup { id }).await, Ok(true));
            world.pass(10).await;
            assert_eq!(chunks(world, &[]).len(), chunk_count);
        }
        world.assert_log(0..40).await;
        world.alter("t", "retention.ms=1").await.unwrap();
        world.pass(20).await;
        assert_eq!(world.objects().urls(""), world.objects().urls("/owner/"));
    });
}

#[test]
fn an_encrypted_backup_hides_its_contents_and_needs_its_key() {
    run(async |world| {
        prepare(world, "").await;
        back_up(world, false).await;
        let fails_with = async |key, why| {
            let error = restore_from(world, "s3://bucket", key).await.unwrap_err();
            assert!(error.contains(why), "{error}");
        };
        fails_with(Some(KEY), "is not encrypted").await;
        let path = world
            .alter(
                "",
                "backup.encryption.key=/etc/highwater/secrets/backups/hunter2",
            )
            .await;
        assert!(path.is_err_and(|it| it.contains("32 random") && !it.contains("hunter2")));
        for key in [OTHER_KEY, KEY] {
            world
                .alter("", &format!("backup.encryption.key={key}"))
                .await
                .unwrap();
            back_up(world, false).await;
        }
        let objects = world.objects();
        for url in objects.urls("") {
            let is_readable = objects
                .read(&url)
                .unwrap()
                .windows(4)
                .any(|it| it == b"HWOS");
            assert_eq!(is_readable, !url.contains("/encrypted-"), "{url}");
        }
        world.alter("", "backup.encryption.key=").await.unwrap();
        let unencrypted = world.admin(CreateBackup { is_full: false }).await;
        assert!(unencrypted.is_err_and(|it| it.to_string().contains("Set the key again")));
        // Neither falls back to the older backup that it could read.
        fails_with(None, "--key-file").await;
        fails_with(Some(OTHER_KEY), "another key").await;
        restore_from(world, "s3://bucket", Some(KEY)).await.unwrap();
    });
}

#[test]
fn a_backup_with_forged_contents_and_a_matching_crc_is_rejected() {
    run(async |world| {
        prepare(world, "").await;
        back_up(world, false).await;
        world
            .alter("", &format!("backup.encryption.key={KEY}"))
            .await
            .unwrap();
        back_up(world, false).await;
        let objects = world.objects();
        let [url, plain_url] = &objects.urls(&"0".repeat(32))[..] else {
            panic!("there are two backups")
        };
        let [encrypted, plain] = [url, plain_url].map(|it| objects.read(it).unwrap());
        let path = &url[url.find("logs/").unwrap()..];
        let crc = |body: &[u8]| highwater_record::crc::crc32c(&[path.as_bytes(), body].concat());
        let body = &plain[..plain.len() - 4];
        let unencrypted = [body, &crc(body).to_be_bytes()].concat();
        // The CRC is linear, so a stream cipher alone would let this change through.
        let mut flipped = encrypted.to_vec();
        let mut change = vec![0; encrypted.len() - 32];
        let unchanged = crc(&change);
        change[20] = 1;
        change.extend((crc(&change) ^ unchanged).to_be_bytes());
        flipped[12..]
            .iter_mut()
            .zip(change)
            .for_each(|(it, bits)| *it ^= bits);
        for forged in [unencrypted, flipped] {
            objects.insert(url, forged.into());
            let restored = restore_from(world, "s3://bucket", Some(KEY)).await;
            assert_eq!(
                restored,
                Err(format!("cannot read {url}: the object is corrupt"))
            );
        }
    });
}

#[test]
fn nothing_is_backed_up_unless_all_brokers_have_the_key() {
    let config = |(node, key)| {
        let own = [("backup.encryption.key", key)];
        NodeConfig::member(node, 3, &[SETTINGS, &own].concat())
    };
    let nodes = [(1, OTHER_KEY), (2, KEY), (3, KEY)].map(config);
    run_on(nodes, async |world| {
        let error = world
            .admin(CreateBackup { is_full: false })
            .await
            .unwrap_err();
        assert!(
            error.to_string().contains("the same backup.encryption.key"),
            "{error}"
        );
        assert_eq!(world.warnings(), "object_store_failing");
    });
}

#[test]
fn objects_that_were_written_without_the_key_displace_no_backup() {
    run(async |world| {
        world
            .alter("", "backup.interval.ms=20000 backup.retention.count=1")
            .await
            .unwrap();
        world.settle().await;
        let objects = world.objects();
        let url = objects.urls("/backups/1").remove(0);
        let mut forged = objects.read(&url).unwrap().to_vec();
        forged.truncate(forged.len() - 4);
        forged[12] = 100;
        forged.extend(
            highwater_record::crc::crc32c(&[b"backups/100", &forged[..]].concat()).to_be_bytes(),
        );
        world
            .alter("", &format!("{OWN_STORE} backup.encryption.key={KEY}"))
            .await
            .unwrap();
        world.settle().await;
        objects.insert(&format!("{url}00"), forged.into());
        let junk = objects.urls("/backups/2").pop().unwrap() + "000";
        objects.insert(&junk, "junk".into());
        world.pass(20).await;
        assert_eq!(ids(world).await, [3, 2000]);
    });
}

#[test]
fn a_restore_has_each_transaction_in_all_its_partitions_and_with_its_offset() {
    use futures_util::future::join;

    use crate::groups::transactions::{Producer, read_committed_of};
    run(async |world| {
        let topics = ["t", "u", "v", "w", "x", "y"];
        for topic in topics {
            world.create(topic, 1, "").await;
        }
        let mut producer = Producer::init(&world.runtime, &world.broker().kafka_address()).await;
        let transfers = async {
            for number in 1..=300 {
                for topic in topics {
                    assert_eq!(producer.produce(topic, "1").await, 0);
                }
                assert_eq!(producer.commit_offset(number).await, 0);
                assert_eq!(producer.end(true).await, 0);
                world.runtime.sleep(Duration::from_millis(10)).await;
            }
        };
        let backup = async {
            world.pass(1).await;
            back_up(world, false).await;
        };
        join(transfers, backup).await;
        let restored = restore_newest(world, "s3://bucket", None).await.unwrap();
        let mut client = KafkaClient::connect(&world.runtime, &restored.kafka_address()).await;
        let mut counts = Vec::new();
        for topic in topics {
            counts.push(read_committed_of(&mut client, topic).await.0.len() as i64);
        }
        crate::groups::committed(&mut client, 7, "t").await;
        world.settle().await;
        let (_, offset) = crate::groups::committed(&mut client, 7, "t").await;
        assert!((1..300).contains(&offset), "{offset}");
        assert_eq!(counts, [offset; 6]);
    });
}
