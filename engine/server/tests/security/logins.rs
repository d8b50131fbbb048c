//! Failed logins, the limits before a login, re-authentication, and changes of users.

use bytes::Bytes;
use highwater_metadata::CredentialChange;
use highwater_sasl::ScramClient;
use highwater_sim_runtime::Tear;

use super::*;

const UNSUPPORTED_SASL_MECHANISM: i16 = 33;
const SASL_AUTHENTICATION_FAILED: i16 = 58;

pub(super) async fn change(secured: &Secured, user: &str, password: Option<&[u8]>) {
    change_with_grace(secured, user, password, 0).await;
}

pub(super) async fn change_with_grace(
    secured: &Secured,
    user: &str,
    password: Option<&[u8]>,
    grace_ms: u64,
) {
    let changes = [CredentialChange {
        user: user.into(),
        hash: ScramHash::Sha256,
        credential: password.map(credential),
    }];
    let admin = secured.broker.identity("admin");
    let applied = secured
        .broker
        .metadata()
        .change_credentials(&changes, grace_ms, &admin)
        .await;
    assert_eq!(applied, Ok(vec![true]));
}

async fn can_log_in(secured: &Secured, user: &str, password: &[u8]) -> bool {
    plain(&mut secured.connect().await, user, password)
        .await
        .error_code
        == 0
}

#[test]
fn a_failure_is_delayed_and_logged_and_does_not_tell_whether_the_user_exists() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let delay = [("connection.failed.authentication.delay.ms", "2000")];
        let secured = Secured::start(&world, &delay).await;
        let mut responses = Vec::new();
        for user in ["ann", "eve\n"] {
            let (mut client, start) = (secured.connect().await, world.mono());
            responses.push(plain(&mut client, user, b"hunter2").await);
            assert!(world.mono() - start >= Duration::from_secs(2));
            assert_eq!(client.frame().await, None);
        }
        assert_eq!(responses[0].error_code, SASL_AUTHENTICATION_FAILED);
        assert_eq!(responses[0], responses[1]);
        let log = world.take_log_with_fields();
        for part in [
            "principal=User:ann",
            "PLAIN: wrong password",
            "PLAIN: the user does not exist",
        ] {
            assert!(log.contains(part), "{log}");
        }
        // An unknown name may be a password.
        assert!(!log.contains("eve"), "{log}");
        assert!(!log.contains("hunter2"), "{log}");
    });
}

#[test]
fn before_a_login_a_connection_is_limited_in_size_and_time() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let secured = Secured::start(&world, &[]).await;
        for (announced, seconds) in [(65_537_u32, 0), (65_536, 30)] {
            let (mut client, start) = (secured.connect().await, world.mono());
            client
                .write(Bytes::copy_from_slice(&announced.to_be_bytes()))
                .await;
            assert_eq!(client.frame().await, None);
            assert_eq!((world.mono() - start).as_secs(), seconds);
        }
    });
}

#[test]
fn a_session_ends_unless_the_same_user_logs_in_again_with_the_same_mechanism() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let secured = Secured::start(&world, &[("connections.max.reauth.ms", "10000")]).await;
        let mut clients = Vec::new();
        for _ in 0..4 {
            clients.push(secured.log_in("ann").await);
        }
        let [renewed, expired, other_user, other_mechanism] = &mut clients[..] else {
            unreachable!()
        };
        world.sleep(Duration::from_secs(11)).await;
        assert_eq!(
            plain(renewed, "ann", PASSWORD).await.session_lifetime_ms,
            10_000
        );
        assert_eq!(
            renewed.metadata("t").await.topics[0].error_code,
            TOPIC_AUTHORIZATION_FAILED
        );
        expired.send_fetch("t", 0, 0).await;
        assert_eq!(
            plain(other_user, "admin", PASSWORD).await.error_code,
            SASL_AUTHENTICATION_FAILED
        );
        assert_eq!(
            handshake(other_mechanism, "SCRAM-SHA-256").await,
            UNSUPPORTED_SASL_MECHANISM
        );
        for client in [expired, other_user, other_mechanism] {
            assert_eq!(client.frame().await, None);
        }
    });
}

#[test]
fn a_scram_login_fails_if_the_password_changes_during_it() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let secured = Secured::start(&world, &[]).await;
        for (is_changed, code) in [(false, 0), (true, SASL_AUTHENTICATION_FAILED)] {
            let mut client = secured.connect().await;
            assert_eq!(handshake(&mut client, "SCRAM-SHA-256").await, 0);
            let (scram, first) = ScramClient::start(ScramHash::Sha256, "ann", [1; 24]);
            let challenge = authenticate(&mut client, first).await.auth_bytes;
            if is_changed {
                change(&secured, "ann", Some(b"new")).await;
            }
            let (_, last) = scram.respond(&challenge, PASSWORD).unwrap();
            assert_eq!(authenticate(&mut client, last).await.error_code, code);
        }
    });
}

#[test]
fn the_initial_users_are_stored_by_the_first_change_and_never_come_back() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let secured = Secured::start(&world, &[]).await;
        change(&secured, "ann", None).await;
        assert!(can_log_in(&secured, "admin", PASSWORD).await);
        assert!(!can_log_in(&secured, "ann", PASSWORD).await);
        change(&secured, "admin", None).await;
    });
    let world = world.power_loss(Tear::default());
    world.block_on(async {
        let secured = Secured::start(&world, &[]).await;
        assert!(!can_log_in(&secured, "admin", PASSWORD).await);
    });
}
