//! The tree of retained messages and subscriptions.

use highwater_metadata::acl::CLUSTER_NAME;
use highwater_metadata::acl::Operation::{Describe, Read};
use highwater_metadata::acl::Permission::{Allow, Deny};
use highwater_protocol_kafka::batch::WireHeader;
use highwater_server::browser::TreeView;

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
            " 3 0>", "# 0 1", "a 4 4>=", "a! 1 0=", "a- 1 0>", "b 1 0>", "c 0 1>",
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
