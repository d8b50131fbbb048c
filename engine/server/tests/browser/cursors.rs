//! Seeks, cursors, the live tail, and the limits of one request.

use highwater_metadata::state::BudgetAccess;
use highwater_protocol_kafka::message::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use highwater_protocol_kafka::message::messages::{
    ApiKey, DeleteRecordsRequest, DeleteRecordsResponse,
};
use highwater_runtime::task::{Either, select_biased};

use super::*;
use crate::groups::transactions::Producer;
use crate::support::name;

/// The timestamp, partition, offset and value of a record.
type Row = (i64, u32, u64, String);

/// A xorshift generator.
struct Random(u64);

impl Random {
    fn below(&mut self, end: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 8) % end
    }
}

fn rows(page: &RecordPage) -> impl Iterator<Item = Row> {
    page.records.iter().map(|it| {
        let timestamp = it.timestamp_ms.expect("it has one");
        (timestamp, it.partition, it.offset, text(&it.value).into())
    })
}

/// Follows the cursors from `first` to the end.
async fn read_all(world: &World, first: RecordQuery) -> Vec<Row> {
    let (mut all, mut next) = (Vec::new(), first);
    for _ in 0..5_000 {
        let page = world.read(next.clone()).await;
        assert!(page.records.len() <= next.limit as usize);
        all.extend(rows(&page));
        if page.is_at_end {
            return all;
        }
        next.seek = Seek::Cursor(page.cursor);
    }
    panic!("the cursor does not advance");
}

/// Follows [`RecordPage::older`] from `first` to the start, and returns the rows oldest first.
async fn read_backward(world: &World, first: RecordQuery) -> Vec<Row> {
    let (mut all, mut next) = (Vec::new(), first);
    for _ in 0..5_000 {
        let page = world.read(next.clone()).await;
        assert!(page.records.len() <= next.limit as usize);
        all.splice(..0, rows(&page));
        let Some(older) = page.older else {
            return all;
        };
        next.seek = Seek::Before(older);
    }
    panic!("the cursor does not advance");
}

async fn delete_records(world: &World, (topic, partition): (&str, u32), offset: u64) {
    let target = DeleteRecordsPartition::default()
        .with_partition_index(partition as i32)
        .with_offset(offset as i64);
    let topics = DeleteRecordsTopic::default()
        .with_name(name(topic))
        .with_partitions(vec![target]);
    let request = DeleteRecordsRequest::default()
        .with_topics(vec![topics])
        .with_timeout_ms(5_000);
    let mut client = world.kafka(topic, partition).await;
    client.send(ApiKey::DeleteRecords, 2, &request).await;
    let response: DeleteRecordsResponse = client.receive(ApiKey::DeleteRecords, 2).await;
    assert_eq!(response.topics[0].partitions[0].error_code, 0);
}

/// Writes random batches to four partitions, deletes a prefix, and returns the rest by timestamp.
async fn random_log(world: &World, topic: &str, random: &mut Random, is_ordered: bool) -> Vec<Row> {
    world
        .create(topic, (4, -1), &["segment.bytes=1048576"])
        .await;
    let (mut all, mut time) = (Vec::<Row>::new(), 1_000);
    for _ in 0..40 {
        let (partition, mut batch) = (random.below(4) as u32, Vec::new());
        let padding = ".".repeat([0, 0, 100, 15_000][random.below(4) as usize]);
        for _ in 0..=random.below(30) {
            time = if is_ordered {
                time + 1
            } else {
                random.below(500) as i64
            };
            batch.push((time, format!("<{}>{padding}", random.below(8))));
        }
        let records = batch.iter().map(|(time, value)| record(*time, "k", value));
        let base = world.produce(topic, partition, records.collect()).await;
        let placed = batch.into_iter().zip(base..);
        all.extend(placed.map(|((time, value), offset)| (time, partition, offset, value)));
    }
    let start = random.below(all.iter().filter(|it| it.1 == 0).count() as u64 + 1);
    delete_records(world, (topic, 0), start).await;
    all.retain(|it| it.1 != 0 || it.2 >= start);
    all
}

#[test]
fn cursors_return_each_record_of_a_random_log_once_and_latest_returns_the_newest() {
    on_both(async |world| {
        for seed in 1..=4 {
            let (topic, is_ordered) = (&format!("t{seed}"), seed % 2 == 1);
            let random = &mut Random(seed * 0x9e37_79b9 + world.servers.len() as u64);
            let all = random_log(world, topic, random, is_ordered).await;
            for round in 0..6 {
                let mut query = query(topic, Seek::Offset(0));
                query.limit = [7, 23, 500][random.below(3) as usize];
                query.partition = (round % 3 == 2).then(|| random.below(4) as u32);
                query.filter = ["", "<3>"][round % 2].into();
                let mut expected = all.clone();
                expected.retain(|it| query.partition.is_none_or(|at| at == it.1));
                expected.retain(|it| it.3.contains(&query.filter));
                let context = format!("seed {seed}, {query:?}");
                let mut got = read_all(world, query.clone()).await;
                query.seek = Seek::Latest;
                let mut backward = read_backward(world, query.clone()).await;
                if !is_ordered {
                    // Only the order within each partition is defined.
                    [&mut got, &mut backward, &mut expected]
                        .into_iter()
                        .for_each(|it| it.sort_by_key(|it| it.1));
                }
                assert!(got == expected && backward == expected, "{context}");
                if !is_ordered {
                    continue;
                }
                let time = 1_000 + random.below(600) as i64;
                query.seek = Seek::Time(time);
                let later = expected.iter().filter(|it| it.0 >= time);
                assert!(
                    read_all(world, query.clone()).await.iter().eq(later),
                    "{context}"
                );
                let earlier = read_backward(world, query.clone()).await;
                let len = expected.partition_point(|it| it.0 < time) + query.limit as usize;
                assert!(earlier.iter().eq(expected.iter().take(len)), "{context}");
                query.seek = Seek::Latest;
                let newest = &expected[expected.len().saturating_sub(query.limit as usize)..];
                let page = world.read(query).await;
                assert!(rows(&page).eq(newest.iter().cloned()), "{context}");
                assert!(world.read(after(topic, &page)).await.records.is_empty());
            }
        }
    });
}

#[test]
fn a_page_of_a_thousand_partitions_reads_only_those_that_it_shows() {
    on(3, async |world| {
        world.create("t", (1_000, 1), &[]).await;
        let mut expected = Vec::new();
        for at in 0..1_000 {
            let (partition, value) = (at * 7 % 1_000, at.to_string());
            world
                .produce("t", partition, vec![record(at.into(), "k", &value)])
                .await;
            expected.push(value);
        }
        for (seek, range) in [(Seek::Offset(0), 0..50), (Seek::Latest, 950..1_000)] {
            let page = world.read(query("t", seek)).await;
            assert_eq!(values(&page), expected[range]);
            assert_eq!(page.scanned, 50);
            assert!(page.cursor.len() < 1_500, "{}", page.cursor.len());
        }
    });
}

#[test]
fn a_wait_ends_with_the_next_record_of_any_leader_and_tail_skips_older_ones() {
    on_both(async |world| {
        world.create("t", (3, -1), &[]).await;
        world.produce("t", 0, vec![record(1, "k", "old")]).await;
        let mut page = world.read(query("t", Seek::End)).await;
        assert!(page.records.is_empty() && page.is_at_end);
        let wait = Duration::from_secs(10);
        for partition in 0..3 {
            let (began, read) = (
                world.runtime.mono(),
                world.read(RecordQuery {
                    wait,
                    ..after("t", &page)
                }),
            );
            let produce = async {
                world.pass(2_500).await;
                world
                    .produce("t", partition, vec![record(2, "k", "new")])
                    .await;
                world.pass(200).await;
            };
            let Either::First(next) = select_biased(read, produce).await else {
                panic!("the record did not end the wait");
            };
            assert!(world.runtime.mono() - began >= Duration::from_millis(2_500));
            assert_eq!(values(&next), ["new"]);
            page = next;
        }
        let burst = (0..30).map(|at| record(10 + at, "k", &at.to_string()));
        world.produce("t", 1, burst.collect()).await;
        let tail = RecordQuery {
            limit: 2,
            is_tail: true,
            ..after("t", &page)
        };
        let page = world.read(tail).await;
        assert_eq!((values(&page), page.skipped), (vec!["28", "29"], 28));
        let began = world.runtime.mono();
        let page = world
            .read(RecordQuery {
                wait,
                ..after("t", &page)
            })
            .await;
        assert!(page.records.is_empty() && page.is_at_end);
        assert_eq!((world.runtime.mono() - began).as_secs(), 10);
    });
}

#[test]
fn markers_and_aborted_or_open_transactions_are_not_returned() {
    on(1, async |world| {
        world.create("t", (1, 1), &[]).await;
        let mut producer = Producer::init(&world.runtime, "10.0.0.1:9092").await;
        for (value, commit) in [
            ("a", true),
            ("aborted", false),
            ("b", true),
            ("aborted", false),
        ] {
            assert_eq!(producer.produce("t", value).await, 0);
            assert_eq!(producer.end(commit).await, 0);
            world.pass(100).await;
        }
        assert_eq!(producer.produce("t", "open").await, 0);
        world.produce("t", 0, vec![record(1, "k", "after")]).await;
        let mut last = RecordPage::default();
        for seek in [Seek::Offset(0), Seek::Latest] {
            last = world.read(query("t", seek)).await;
            assert_eq!((values(&last), last.is_at_end), (vec!["a", "b"], true));
            let kafka = last.records[0].kafka.as_ref().expect("it has a Kafka view");
            assert!(kafka.is_transactional && kafka.producer_id.is_some());
        }
        assert_eq!(producer.end(true).await, 0);
        world.pass(100).await;
        assert_eq!(
            values(&world.read(after("t", &last)).await),
            ["open", "after"]
        );
    });
}

#[test]
fn a_compacted_log_is_read_across_its_gaps_in_both_directions() {
    on(1, async |world| {
        let configs = ["cleanup.policy=compact", "segment.ms=1000"];
        world.create("t", (1, 1), &configs).await;
        let now = || world.runtime.wall_ms();
        world
            .produce("t", 0, vec![record(now(), "first", "a")])
            .await;
        for _ in 0..20 {
            world
                .produce("t", 0, vec![record(now(), "same", "b"); 100])
                .await;
        }
        world.pass(2_000).await;
        world
            .produce("t", 0, vec![record(now(), "last", "c")])
            .await;
        world.pass(90_000).await;
        for (seek, expected) in [
            (Seek::Offset(0), &[0, 2_000, 2_001][..]),
            (Seek::Latest, &[0, 2_000, 2_001]),
            (Seek::Offset(700), &[2_000, 2_001]),
            (Seek::Offset(9_999), &[]),
        ] {
            let rows = read_all(world, query("t", seek)).await;
            assert_eq!(Vec::from_iter(rows.iter().map(|it| it.2)), expected);
        }
    });
}

#[test]
fn a_cursor_counts_deleted_records_and_includes_added_partitions() {
    on(1, async |world| {
        world.create("t", (1, 1), &[]).await;
        let page = world.read(query("t", Seek::End)).await;
        let records = ["a", "b", "c"].map(|it| record(1, "k", it));
        world.produce("t", 0, records.into()).await;
        delete_records(world, ("t", 0), 2).await;
        let by = highwater_types::Principal::anonymous();
        let added =
            world
                .controller()
                .create_partitions("t", 2, None, &by, BudgetAccess::Allowed, false);
        added.await.expect("the count is valid");
        world.pass(1_000).await;
        world.produce("t", 1, vec![record(2, "k", "d")]).await;
        let page = world.read(after("t", &page)).await;
        assert_eq!((values(&page), page.skipped), (vec!["c", "d"], 2));
    });
}

#[test]
fn an_unavailable_partition_is_reported_and_continues_when_it_returns() {
    on(3, async |world| {
        world.create("t", (3, 1), &[]).await;
        for partition in 0..3 {
            let value = world.leader("t", partition).to_string();
            world
                .produce("t", partition, vec![record(1, "k", &value)])
                .await;
        }
        let lost = (0..3).find(|it| world.leader("t", *it) == 3);
        world.set_isolated(3, true);
        let mut page = RecordPage::default();
        // First the leader does not respond, and then there is none.
        for (pause_ms, ms_max) in [(0, 1_100), (20_000, 100)] {
            world.pass(pause_ms).await;
            let began = world.runtime.mono();
            page = world.read(query("t", Seek::Offset(0))).await;
            assert!((world.runtime.mono() - began).as_millis() <= ms_max);
            assert_eq!(page.unavailable_partitions, Vec::from_iter(lost));
            assert_eq!((page.records.len(), page.is_at_end), (2, true));
        }
        world.set_isolated(3, false);
        world.pass(20_000).await;
        let page = world.read(after("t", &page)).await;
        assert_eq!(
            (values(&page), page.unavailable_partitions.len()),
            (vec!["3"], 0)
        );

        let mut newest = query("t", Seek::Latest);
        newest.limit = 1;
        let older = world.read(newest).await.older.expect("two are left");
        let mut before = query("t", Seek::Before(older));
        world.set_isolated(3, true);
        let page = world.read(before.clone()).await;
        assert_eq!(page.unavailable_partitions, Vec::from_iter(lost));
        world.set_isolated(3, false);
        world.pass(20_000).await;
        let mut count = page.records.len();
        if let Some(older) = page.older {
            before.seek = Seek::Before(older);
            count += read_backward(world, before).await.len();
        }
        assert_eq!(count, 2);
    });
}

#[test]
fn a_request_scans_and_returns_a_bounded_part_of_huge_records() {
    on(1, async |world| {
        world
            .create("t", (1, 1), &["max.message.bytes=4000000"])
            .await;
        let huge = "é".repeat(3 << 19);
        for at in 0..14 {
            world
                .produce("t", 0, vec![record(at, &format!("<{at}>"), &huge)])
                .await;
        }
        let search = |seek| RecordQuery {
            filter: "<13>".into(),
            ..query("t", seek)
        };
        let page = world.read(search(Seek::Offset(0))).await;
        assert_eq!(
            (page.records.len(), page.scanned, page.is_at_end),
            (0, 11, false)
        );
        let page = world.read(search(Seek::Cursor(page.cursor))).await;
        let value = page.records[0].value.as_ref().expect("it has one");
        assert_eq!(
            (value.len, value.is_truncated, page.is_at_end),
            (3 << 20, true, true)
        );
        assert_eq!(values(&page), [&huge[..16 << 10]]);
        let page = world
            .read(RecordQuery {
                is_full: true,
                ..query("t", Seek::Latest)
            })
            .await;
        assert!(page.records.iter().map(|it| it.offset).eq(11..14));
        assert!(values(&page) == [&huge; 3]);
        assert_eq!(page.skipped, 11);
    });
}

#[test]
fn invalid_and_forged_cursors_are_rejected_or_served_without_a_panic() {
    on(1, async |world| {
        for topic in ["t", "u"] {
            world.create(topic, (3, 1), &[]).await;
        }
        world.produce("t", 1, vec![record(1, "k", "a"); 300]).await;
        let page = world.read(query("t", Seek::Latest)).await;
        let read = |query| world.browser.read(&world.admin, query);
        assert_fails(read(after("u", &page)).await, "Invalid", "another topic");
        let one = |partition, query| RecordQuery {
            partition: Some(partition),
            ..query
        };
        assert_fails(
            read(one(1, after("t", &page))).await,
            "Invalid",
            "these partitions",
        );
        assert_fails(
            read(one(3, query("t", Seek::End))).await,
            "NotFound",
            "0 to 2",
        );
        assert_fails(
            read(query("t", Seek::Offset(u64::MAX))).await,
            "Invalid",
            "2^63",
        );
        let (random, mut served) = (&mut Random(7), 0);
        for _ in 0..2_000 {
            // The first 22 characters hold the topic id.
            let mut cursor = page.cursor[..22 + random.below(8) as usize].to_owned();
            (0..random.below(24))
                .for_each(|_| cursor.push(b"AAAEIQg__f8"[random.below(11) as usize].into()));
            let is_tail = random.below(2) == 0;
            let seek = [Seek::Cursor, Seek::Before][random.below(2) as usize](cursor);
            let result = read(RecordQuery {
                is_tail,
                ..query("t", seek)
            })
            .await;
            served += usize::from(result.is_ok());
        }
        assert!((10..1_990).contains(&served), "{served}");
    });
}
