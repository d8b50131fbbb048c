//! The history of a topic name, and the key index behind it.

use highwater_broker::KEY_INDEX_DIR;
use highwater_broker::access::next_in_time;
use highwater_metadata::acl::Operation::Read;
use highwater_metadata::acl::Permission::{Allow, Deny};
use highwater_server::admin::AdminRequests;
use highwater_types::{BrokerId, Offset};

use super::*;

async fn payloads(browser: &Browser, who: &Identity, name: &str, limit: u32) -> Vec<String> {
    let history = browser
        .history(who, name, limit)
        .await
        .expect("the request is valid");
    assert!(history.is_complete);
    history
        .messages
        .into_iter()
        .filter_map(|it| it.value.text)
        .collect()
}

/// Produces the values `0..3000`, with `key_count` keys in turn, and waits until they are indexed.
async fn fill(world: &World, topic: &str, prefix: &str, key_count: u32) {
    let now_ms = world.runtime.wall_ms();
    for first in (0..3_000).step_by(300) {
        let of = |at: u32| {
            record(
                now_ms,
                &format!("{prefix}{}", at % key_count),
                &at.to_string(),
            )
        };
        world
            .produce(topic, 0, (first..first + 300).map(of).collect())
            .await;
    }
    world.pass(1_500).await;
}

fn file_count(world: &World) -> usize {
    let dirs = world
        .servers
        .iter()
        .map(|it| it.broker().runtime().disk().list(KEY_INDEX_DIR));
    dirs.flatten().flatten().count()
}

#[test]
fn every_broker_finds_the_newest_messages_of_a_name_without_a_scan() {
    on_both(async |world| {
        for (topic, prefix) in [("site", "site/"), ("exposed", ""), ("unmapped", "")] {
            world.create(topic, (1, 1), &[]).await;
            fill(world, topic, prefix, 1_000).await;
        }
        assert_eq!(file_count(world), 2);
        fill(world, "site", "site/dense", 1).await;
        fill(world, "site", "site/later", 1).await;
        for browser in world.servers.iter().map(Server::browser) {
            let of = async |name, limit| payloads(&browser, &world.admin, name, limit).await;
            assert_eq!(of("site/7", 9).await, ["2007", "1007", "7"]);
            assert_eq!(of("out/exposed/70", 2).await, ["2070", "1070"]);
            assert_eq!(of("site/dense0", 2).await, ["2999", "2998"]);
            assert!(of("site", 9).await.is_empty());
        }
        for server in &world.servers {
            assert_eq!(server.broker().counters().key_index.scanned_bytes.get(), 0);
            assert_eq!(server.broker().counters().key_index.failures.get(), 0);
        }
    });
}

#[test]
fn a_history_has_only_the_messages_that_the_user_may_receive() {
    on(1, async |world| {
        let history = async |name| world.browser.history(&world.alice, name, 9).await;
        let messages = async || history("site/a").await.expect("it is a name").messages;
        world.publish("site/a", false).await;
        assert!(messages().await.is_empty());
        world.acl(Allow, Read, "site/#").await;
        assert_eq!(messages().await[0].kafka_topic, None);
        world.acl(Deny, Read, "topic:site").await;
        assert!(messages().await.is_empty());
        assert_fails(history("site/+").await, "Invalid", "wildcards");
    });
}

#[test]
fn offsets_that_an_unclean_election_has_reused_are_indexed_again() {
    on(3, async |world| {
        let configs = [
            "unclean.leader.election.enable=true",
            "min.insync.replicas=1",
        ];
        world.create("site", (1, 2), &configs).await;
        let (state, leader) = (world.controller().state(), world.leader("site", 0));
        let mut replicas = state.topic("site").expect("it exists").partitions[0]
            .replicas
            .iter()
            .map(|it| it.0 as u8);
        let follower = replicas.find(|it| *it != leader).expect("there are two");
        world.set_isolated(follower, true);
        world.pass(20_000).await;
        fill(world, "site", "site/lost", 1_000).await;
        assert_eq!(file_count(world), 1);
        world.set_isolated(follower, false);
        world.set_isolated(leader, true);
        world.pass(60_000).await;
        world.set_isolated(leader, false);
        world.pass(20_000).await;
        fill(world, "site", "site/new", 1_000).await;
        let browser = world.servers[usize::from(leader) - 1].browser();
        assert!(
            payloads(&browser, &world.admin, "site/lost7", 9)
                .await
                .is_empty()
        );
        assert_eq!(
            payloads(&browser, &world.admin, "site/new7", 9).await,
            ["2007", "1007", "7"]
        );
    });
}

#[test]
fn a_range_of_time_has_its_late_records_and_reads_little_else() {
    use highwater_protocol_admin::history::*;
    on_both(async |world| {
        world.create("site", (1, 1), &[]).await;
        let start_ms = world.runtime.wall_ms() - 20_000;
        // One record of each millisecond, and one that a site has pushed late.
        for first in (0..20_000).step_by(1_000) {
            let time = |at| start_ms + if at == 15_000 { 5_001 } else { at };
            let records = (first..first + 1_000).map(|at| record(time(at), "site/a", ""));
            world.produce("site", 0, records.collect()).await;
        }
        world.pass(3_000).await;
        let source = HistorySource::Mqtt(vec!["site/#".to_owned()]);
        let query = HistoryQuery {
            source,
            since_ms: start_ms + 5_000,
            until_ms: start_ms + 5_002,
        };
        let (admin, leader) = (
            AdminRequests::new(&world.servers[0]),
            BrokerId(world.leader("site", 0).into()),
        );
        let plan = async |who| {
            admin
                .call(who, BrokerId(1), &PlanHistory(query.clone()))
                .await
                .unwrap()
                .unwrap()
        };
        assert!(matches!(plan(&world.alice).await, Err(Refusal::Denied(_))));
        let range = *plan(&world.admin).await.unwrap().last().unwrap();
        let read = async |has_entries| {
            let request = ReadHistory {
                query: query.clone(),
                range,
                bytes_max: 1 << 20,
                has_entries,
            };
            match admin.call(&world.admin, leader, &request).await {
                Some(Ok(Ok(HistoryReply::Page(page)))) => page,
                other => panic!("{other:?}"),
            }
        };
        let (page, survey) = (read(true).await, read(false).await);
        let mut rest = &page.entries[..];
        let offsets = std::iter::from_fn(|| Some(HistoryEntry::take(&mut rest)?.offset.0));
        assert_eq!(Vec::from_iter(offsets), [5_000, 5_001, 15_000]);
        assert_eq!(
            (survey.next, survey.lowest_ms, survey.entries.len()),
            (range.end, Some(query.since_ms), 0)
        );
        let broker = world.servers[leader.0 as usize - 1].broker();
        let replica = broker.catalog().with_key(range.partition).cloned().unwrap();
        let next = next_in_time(
            broker,
            &replica,
            Offset(7_000)..range.end,
            query.since_ms..query.until_ms,
        );
        let mut next = next.await;
        // The rest of the span in which it begins is not left out.
        while next.end <= Offset(15_000) {
            assert!(next.start.0 < 8_100 || next.is_empty(), "{next:?}");
            next = next_in_time(
                broker,
                &replica,
                next.end..range.end,
                query.since_ms..query.until_ms,
            )
            .await;
        }
        assert!(next.start > Offset(13_900), "{next:?}");
    });
}

#[test]
fn a_plan_is_refused_once_later_records_have_superseded_its_own() {
    use highwater_protocol_admin::history::*;
    on(1, async |world| {
        let configs = [
            "cleanup.policy=compact",
            "segment.ms=1000",
            "min.cleanable.dirty.ratio=0",
        ];
        world.create("keys", (1, 1), &configs).await;
        let query = HistoryQuery {
            source: HistorySource::Kafka {
                topic: "keys".to_owned(),
                keys: Vec::new(),
            },
            since_ms: 0,
            until_ms: i64::MAX,
        };
        let admin = AdminRequests::new(&world.servers[0]);
        let mut requests = Vec::new();
        for _ in 0..3 {
            fill(world, "keys", "", 1_000).await;
            world.pass(60_000).await;
            let plan = PlanHistory(query.clone());
            let plan = admin.call(&world.admin, BrokerId(1), &plan).await;
            requests.push(ReadHistory {
                query: query.clone(),
                range: plan.unwrap().unwrap().unwrap()[0],
                bytes_max: 1 << 20,
                has_entries: true,
            });
        }
        let read = async |request| admin.call(&world.admin, BrokerId(1), request).await;
        let (old, new) = (read(&requests[0]).await, read(&requests[2]).await);
        assert!(
            matches!(&old, Some(Ok(Err(Refusal::NotFound(why)))) if why.contains("compacted")),
            "{old:?}"
        );
        assert!(
            matches!(new, Some(Ok(Ok(HistoryReply::Page(_))))),
            "{new:?}"
        );
    });
}
