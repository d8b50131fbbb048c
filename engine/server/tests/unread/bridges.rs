//! What a bridge has not forwarded outlives the default limits, and does not fill the volume.

use super::*;

const CLOUD: u8 = 9;

/// Starts the remote broker, with a session that collects all messages, and a bridge that cannot reach it.
pub(super) async fn cut_off(house: &House, options: &str) -> House {
    let cloud = House::start(&house.machine().machine(CLOUD), &[]).await;
    cloud.leave("collector", "#").await;
    let bridge = format!("up mqtt://10.0.0.{CLOUD}:1883 {options}");
    house.configure((BROKER, ""), "mqtt.bridges", &bridge).await;
    house.pass(5).await;
    house.machine().sim_net().block(1, CLOUD);
    house.pass(200).await;
    cloud
}

pub(super) async fn reconnect(house: &House) {
    house.machine().sim_net().unblock(1, CLOUD);
    house.pass(200).await;
}

#[test]
fn a_few_messages_of_a_bridge_are_kept_without_the_log() {
    run(&[], async |house| {
        let cloud = cut_off(&house, "out=alarm").await;
        house.command("alarm").await;
        house.exceed_budget().await;
        reconnect(&house).await;
        assert_eq!(cloud.resume("collector").await.unwrap(), ["alarm"]);
        assert_eq!((house.queued_bytes(), house.health()), (0, Vec::new()));
    });
}

#[test]
fn a_bridge_that_drops_its_oldest_messages_keeps_nothing_and_health_names_it() {
    run(&[], async |house| {
        let cloud = cut_off(&house, "out=alarm drop.oldest=true").await;
        house.command("alarm").await;
        house.exceed_budget().await;
        reconnect(&house).await;
        assert_eq!(cloud.resume("collector").await.unwrap(), [""; 0]);
        assert_eq!(house.health(), ["mqtt_unread_deleted"]);
    });
}

#[test]
fn publishers_wait_before_the_backlog_of_a_bridge_fills_the_volume() {
    run(&[], async |house| {
        house.machine().set_volume_bytes(8 * VOLUME);
        house.machine().sim_disk().set_free(8 * VOLUME);
        let cloud = cut_off(&house, "out=#").await;
        let mut camera = house.open(clean("", "camera")).await.0;
        let (mut accepted, mut was_warned) = (0, false);
        loop {
            let payload = noise(house.machine());
            let publish = Publish {
                payload: &payload,
                ..message("camera", 1, 1)
            };
            camera.send(Packet::Publish(publish)).await;
            if camera.next().await != "PUBACK 1 00" {
                break;
            }
            accepted += 1;
            was_warned |= accepted % 100 == 0 && house.has("link_backlog");
            house.machine().sleep(Duration::from_millis(80)).await;
        }
        drop(camera);
        assert!(was_warned && accepted > 3_000, "{accepted}");
        house.pass(5).await;
        assert!(house.has("link_holds_writers"));
        house.leave("lamp", "lamp").await;

        reconnect(&house).await;
        let forwarded: u64 = cloud.offsets(MESSAGES).iter().map(|it| it.end).sum();
        assert!(
            (accepted..=accepted + 1).contains(&forwarded),
            "{forwarded}"
        );
        assert_eq!(house.health(), [""; 0]);
        house.command("camera").await;
    });
}
