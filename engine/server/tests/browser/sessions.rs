//! The list of sessions covers every core and broker, and the stored sessions.

use highwater_protocol_mqtt::Version;
use highwater_server::browser::SessionList;

use super::*;

async fn list(world: &World, after: &str, filter: &str, limit: u32) -> SessionList {
    let list = world
        .browser
        .sessions(&world.admin, after.into(), filter.into(), limit);
    list.await.expect("the user is a super user")
}

#[test]
fn pages_list_each_connected_or_stored_session_once() {
    on_both(async |world| {
        let empty = list(world, "", "", 5).await;
        assert!(empty.sessions.is_empty() && empty.is_complete);
        let (mut clients, mut expected) = (Vec::new(), Vec::new());
        for at in 0..36 {
            let (id, place) = (format!("c{:02}", at * 7 % 36), (at % 3 + 1, at % 2));
            let (is_stored, is_connected) = (at % 5 < 3, at % 7 < 5);
            let connect = if is_stored {
                stored("", &id)
            } else {
                clean("", &id)
            };
            let client = world.connect(place, connect).await;
            if is_connected {
                clients.push(client)
            } else {
                client.disconnect().await
            }
            let broker = place.0.min(world.servers.len()) as u32;
            expected.push((id, broker, is_stored, is_connected));
        }
        expected.retain(|it| it.2 || it.3);
        expected.sort();
        for (filter, limit) in [("", 1), ("", 4), ("", 500), ("1", 3)] {
            let (mut all, mut next) = (Vec::new(), Some(String::new()));
            while let Some(after) = next {
                let page = list(world, &after, filter, limit).await;
                assert!(page.is_complete && (1..=limit as usize).contains(&page.sessions.len()));
                let sessions = page.sessions.into_iter();
                all.extend(
                    sessions.map(|it| (it.client_id, it.broker, it.is_stored, it.is_connected)),
                );
                next = page.next;
            }
            assert!(
                all.iter()
                    .eq(expected.iter().filter(|it| it.0.contains(filter))),
                "{all:?}"
            );
        }
    });
}

#[test]
fn a_session_shows_its_connection_subscriptions_and_waiting_messages() {
    on_both(async |world| {
        let connect = Connect {
            version: Version::V311,
            ..clean("", "slow")
        };
        let mut slow = world
            .connect((3, 1), mqtt::with_will(connect, "will"))
            .await;
        slow.subscribe(&["a/#", "$share/g/b"], 1).await;
        let mut away = world.connect((2, 0), stored("", "away")).await;
        away.subscribe(&["a/+"], 1).await;
        away.disconnect().await;
        for _ in 0..131 {
            world.publish("a/1", false).await;
        }
        world.pass(500).await;
        let session = |id: &str| world.browser.session(&world.admin, id.to_owned(), None);
        let it = session("slow").await.expect("it is connected");
        assert_eq!(
            (it.in_flight, it.backlog, it.is_backlog_exact),
            (128, 3, true)
        );
        assert_eq!(
            (it.protocol_version, it.has_will, it.is_stored),
            (Some("3.1.1"), true, false)
        );
        assert!(it.address.is_some() && it.user == "ANONYMOUS");
        assert!(
            it.subscriptions
                .iter()
                .map(|it| &it.filter)
                .eq(["$share/g/b", "a/#"])
        );
        let it = session("away").await.expect("it is stored");
        assert_eq!(
            (it.backlog, it.is_backlog_exact, it.expiry_s),
            (131, true, 3_600)
        );
        assert!(!it.is_connected && it.disconnected_ms.is_some() && it.address.is_none());
        for id in ["slo", "", "\0$share/g/b"] {
            assert_fails(session(id).await, "NotFound", "client id");
        }
        let denied = world.browser.session(&world.alice, "slow".into(), None);
        assert_fails(denied.await, "Denied", "DESCRIBE");
        let denied = world
            .browser
            .sessions(&world.alice, String::new(), String::new(), 5);
        assert_fails(denied.await, "Denied", "DESCRIBE");
    });
}

#[test]
fn a_broker_that_does_not_respond_makes_the_results_incomplete_within_a_second() {
    on(3, async |world| {
        let _near = world.connect((2, 0), clean("", "near")).await;
        let _far = world.connect((3, 0), clean("", "far")).await;
        world.set_isolated(3, true);
        let began = world.runtime.mono();
        let page = list(world, "", "", 5).await;
        assert!(!page.is_complete && page.sessions.iter().map(|it| &it.client_id).eq(["near"]));
        let tree = world.browser.tree(&world.admin, None, None, 5).await;
        assert!(!tree.expect("it is valid").is_complete);
        assert!(world.runtime.mono() - began <= Duration::from_millis(2_100));
    });
}
