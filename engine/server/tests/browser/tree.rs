//! The tree of topic names and subscriptions.

use highwater_metadata::acl::CLUSTER_NAME;
use highwater_metadata::acl::Operation::{Describe, Read};
use highwater_metadata::acl::Permission::{Allow, Deny};
use highwater_protocol_kafka::batch::WireHeader;
use highwater_server::browser::{Coverage, TreeView};

use super::*;

async fn level(world: &World, who: &Identity, path: Option<&str>) -> TreeView {
    let level = world
        .browser
        .tree(who, path.map(str::to_owned), None, 500)
        .await;
    level.expect("the limit is valid")
}

/// The children of `path` as `PATH RETAINED SUBSCRIPTIONS`, with `>` if they have children and `=`
/// if they have a message. Reads them in pages of two.
async fn children(world: &World, who: &Identity, path: Option<&str>) -> Vec<String> {
    let (mut all, mut after) = (Vec::new(), None);
    loop {
        let page = world
            .browser
            .tree(who, path.map(str::to_owned), after, 2)
            .await;
        let page = page.expect("the limit is valid");
        assert!(page.is_complete);
        all.extend(page.children.iter().map(|it| {
            assert!(it.preview.is_none() || text(&it.preview) == it.path);
            let below = if it.has_children { ">" } else { "" };
            let own = if it.preview.is_some() { "=" } else { "" };
            format!(
                "{} {} {}{below}{own}",
                it.path, it.retained, it.subscriptions
            )
        }));
        after = page.next;
        if after.is_none() {
            return all;
        }
    }
}

fn retained(name: &str, more: &[(&str, String)]) -> WireRecord {
    let headers = [("mqtt.retain", "1".to_owned())]
        .into_iter()
        .chain(more.to_vec());
    let headers = headers.map(|(key, value)| WireHeader {
        key: key.to_owned().into(),
        value: Some(value.into()),
    });
    WireRecord {
        headers: headers.collect(),
        ..record(1, name, name)
    }
}

#[test]
fn the_tree_merges_retained_messages_with_all_subscriptions() {
    on_both(async |world| {
        let admin = &world.admin;
        assert!(children(world, admin, None).await.is_empty());
        for name in [
            "a", "a!", "a-/x", "a/b", "a//c", "a/", "/", "/a", "//", "b/c/d", "gone",
        ] {
            world.publish(name, true).await;
        }
        let clear = SingleMessage {
            retain: true,
            payload: Bytes::new(),
            ..message("gone")
        };
        assert!(world.browser.publish(admin, clear).await.is_ok());
        let mut live = world.connect((3, 1), clean("", "live")).await;
        live.subscribe(&["a/+", "$share/g/a/b", "#"], 0).await;
        let mut both = world.connect((1, 0), stored("", "both")).await;
        both.subscribe(&["a/b"], 2).await;
        let mut away = world.connect((2, 0), stored("", "away")).await;
        away.stop_acknowledging();
        away.subscribe(&["c/+/x", "$share/h/a/b"], 1).await;
        away.disconnect().await;
        let root = [
            " 3 0>", "# 0 1", "a 4 4>=", "a! 1 0=", "a- 1 0>", "b 1 0>", "c 0 1>", "gone 0 0",
        ];
        assert_eq!(children(world, admin, None).await, root);
        assert_eq!(
            children(world, admin, Some("")).await,
            ["/ 2 0>=", "/a 1 0="]
        );
        assert_eq!(children(world, admin, Some("/")).await, ["// 1 0="]);
        assert_eq!(
            children(world, admin, Some("a")).await,
            ["a/ 2 0>=", "a/+ 0 1", "a/b 1 3="]
        );
        let leaf = level(world, admin, Some("a/b")).await;
        let subscribers = leaf
            .subscribers
            .iter()
            .map(|it| (&*it.client_id, it.qos, it.share.as_deref()));
        assert!(subscribers.eq([
            ("away", 1, Some("h")),
            ("both", 2, None),
            ("live", 0, Some("g"))
        ]));
        let shown = leaf.message.expect("it is retained");
        let source = query(
            &leaf.kafka_topic.expect("it may be read"),
            Seek::Offset(shown.offset),
        );
        let source = world
            .read(RecordQuery {
                partition: Some(shown.partition),
                ..source
            })
            .await;
        assert_eq!(format!("{shown:?}"), format!("{:?}", source.records[0]));
    });
}

#[test]
fn a_user_sees_and_counts_only_the_messages_that_it_may_receive() {
    on_both(async |world| {
        let alice = &world.alice;
        for name in ["site/a", "site/secret/x", "open/a", "closed/a"] {
            world.publish(name, true).await;
        }
        let mut client = world.connect((2, 0), clean("", "c")).await;
        client.subscribe(&["open/b"], 0).await;
        assert!(children(world, alice, None).await.is_empty());
        world.acl(Allow, Read, "site/#").await;
        world.acl(Allow, Read, "open/#").await;
        world.acl(Deny, Read, "site/secret/#").await;
        assert_eq!(
            children(world, alice, None).await,
            ["open 1 0>", "site 1 0>"]
        );
        assert!(
            level(world, alice, Some("site/secret/x"))
                .await
                .message
                .is_none()
        );
        let leaf = level(world, alice, Some("site/a")).await;
        let shown = leaf.message.expect("it may be received");
        assert!(shown.kafka.is_none() && leaf.kafka_topic.is_none());
        assert!(shown.mqtt.is_some_and(|it| it.client_id.is_none()));
        world.acl(Deny, Read, "topic:site").await;
        world
            .acl(Allow, Describe, &format!("cluster:{CLUSTER_NAME}"))
            .await;
        assert_eq!(children(world, alice, None).await, ["open 1 1>"]);
    });
}

#[test]
fn many_retained_messages_are_counted_and_paged_without_the_expired_ones() {
    on(1, async |world| {
        world.publish("site/first", false).await;
        let expiry = [(
            "mqtt.expiry",
            (world.runtime.wall_ms() + 10_000).to_string(),
        )];
        let records = (0..5_000).map(|at| {
            let more = &expiry[..usize::from(at % 2 == 1)];
            retained(&format!("site/{at:04}"), more)
        });
        world.produce("site", 0, records.collect()).await;
        world.pass(2_000).await;
        assert_eq!(children(world, &world.admin, None).await, ["site 5000 0>"]);
        world.pass(10_000).await;
        let page = world
            .browser
            .tree(&world.admin, Some("site".into()), Some("3000".into()), 500);
        let page = page.await.expect("the limit is valid");
        let expected = (3_002..=4_000).step_by(2).map(|at| format!("site/{at}"));
        assert!(
            page.children
                .iter()
                .map(|it| text(&it.preview).to_owned())
                .eq(expected)
        );
        assert_eq!(page.next.as_deref(), Some("4000"));
        assert_eq!(children(world, &world.admin, None).await, ["site 2500 0>"]);
    });
}

/// The children of `path` as `PATH PUBLISHED`, with their latest message if they have one.
async fn published(world: &World, who: &Identity, path: Option<&str>) -> Vec<String> {
    let children = level(world, who, path).await.children.into_iter();
    let lines = children.map(|child| match child.latest {
        Some(_) => format!("{} {} {}", child.path, child.published, text(&child.latest)),
        None => format!("{} {}", child.path, child.published),
    });
    lines.collect()
}

#[test]
fn a_name_without_a_retained_message_is_shown_with_its_latest_message() {
    on_both(async |world| {
        let admin = &world.admin;
        for name in ["site/a", "site/b/c", "other"] {
            world.publish(name, false).await;
        }
        assert_eq!(
            published(world, admin, None).await,
            ["other 1 other", "site 2"]
        );
        let newer = SingleMessage {
            payload: Bytes::from_static(b"newer"),
            ..message("site/a")
        };
        assert!(world.browser.publish(admin, newer).await.is_ok());
        assert_eq!(
            published(world, admin, Some("site")).await,
            ["site/a 1 newer", "site/b 1"]
        );
        assert_eq!(
            children(world, admin, Some("site")).await,
            ["site/a 0 0", "site/b 0 0>"]
        );
        assert_eq!(level(world, admin, None).await.coverage, Coverage::All);
    });
}

#[test]
fn a_user_sees_only_the_published_names_that_it_may_receive() {
    on_both(async |world| {
        let alice = &world.alice;
        for name in ["site/a", "site/secret/x", "closed/a"] {
            world.publish(name, false).await;
        }
        assert_eq!(
            published(world, &world.admin, None).await,
            ["closed 1", "site 2"]
        );
        assert!(published(world, alice, None).await.is_empty());
        world.acl(Allow, Read, "site/#").await;
        world.acl(Deny, Read, "site/secret/#").await;
        assert_eq!(published(world, alice, None).await, ["site 1"]);
        assert_eq!(
            published(world, alice, Some("site")).await,
            ["site/a 1 site/a"]
        );
        world.acl(Deny, Read, "topic:site").await;
        assert!(published(world, alice, None).await.is_empty());
    });
}

#[test]
fn a_name_leaves_the_tree_after_a_tombstone_or_with_its_kafka_topic() {
    on(1, async |world| {
        let admin = &world.admin;
        world.create("site", (1, 1), &[]).await;
        for name in ["site/a", "site/b"] {
            world.publish(name, false).await;
        }
        assert_eq!(published(world, admin, None).await, ["site 2"]);
        let tombstone = WireRecord::new(1, bytes("site/a"), None);
        world.produce("site", 0, vec![tombstone]).await;
        assert_eq!(published(world, admin, None).await, ["site 1"]);
        world.create("site", (1, 1), &[]).await;
        assert!(published(world, admin, None).await.is_empty());
    });
}

#[test]
fn later_queries_find_a_name_behind_more_records_than_one_query_reads() {
    on(1, async |world| {
        let admin = &world.admin;
        world.create("site", (1, 1), &[]).await;
        world.publish("site/quiet", false).await;
        let large = record(1, "site/busy", &"x".repeat(40_000));
        for _ in 0..300 {
            world.produce("site", 0, vec![large.clone()]).await;
        }
        let first = level(world, admin, None).await;
        assert_eq!(
            (first.children[0].published, first.coverage),
            (1, Coverage::Searching)
        );
        for _ in 0..4 {
            world.pass(1_000).await;
            level(world, admin, None).await;
        }
        let last = level(world, admin, None).await;
        assert_eq!(
            (last.children[0].published, last.coverage),
            (2, Coverage::All)
        );
    });
}
