//! The sessions with which HTTP clients stay logged in.

use highwater_metadata::settings::{Listener, Protocol, SecurityProtocol, parse_listeners};
use highwater_server::logins::{Accepted, Logins};

use super::logins::change;
use super::*;

fn client() -> Accepted {
    let listener = Listener {
        name: "HTTP".into(),
        protocol: Protocol::Http,
        security: SecurityProtocol::SaslPlaintext,
        address: parse_listeners("127.0.0.1:1").unwrap().remove(0).address,
        advertised: None,
        mechanisms: Vec::new(),
        tls: None,
        trusted_proxies: Default::default(),
        mqtt_login: Default::default(),
    };
    Accepted {
        peer: ([10, 0, 0, 9], 1).into(),
        listener: Arc::new(listener),
        certificate_user: None,
        certificate: None,
    }
}

async fn token_of(logins: &Logins, user: &str) -> String {
    let session = logins.log_in(&client(), user, PASSWORD).await;
    session.expect("the password is right").token
}

fn is_valid(logins: &Logins, token: &str) -> bool {
    logins.check_session(&client(), token).is_ok()
}

#[test]
fn a_session_ends_when_its_users_credential_is_changed_or_deleted() {
    for password in [Some(&b"another"[..]), None] {
        let world = TestRuntime::new(1);
        world.block_on(async {
            let secured = Secured::start(&world, &[]).await;
            let logins = &*secured.broker.server().logins();
            let (admin, ann) = (
                token_of(logins, "admin").await,
                token_of(logins, "ann").await,
            );
            let who = logins.check_session(&client(), &ann).expect("it is valid");
            assert_eq!((who.user(), who.is_exempt), ("ann", false));
            change(&secured, "ann", password).await;
            assert_eq!(
                [is_valid(logins, &admin), is_valid(logins, &ann)],
                [true, false]
            );
        });
    }
}

#[test]
fn a_session_expires_with_the_limit_on_reauthentication() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let secured = Secured::start(&world, &[("connections.max.reauth.ms", "10000")]).await;
        let logins = &*secured.broker.server().logins();
        let token = token_of(logins, "ann").await;
        world.sleep(Duration::from_secs(9)).await;
        assert!(is_valid(logins, &token));
        world.sleep(Duration::from_secs(1)).await;
        assert!(!is_valid(logins, &token));
    });
}

#[test]
fn many_logins_displace_only_the_oldest_session_of_the_same_user() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let secured = Secured::start(&world, &[]).await;
        let logins = &*secured.broker.server().logins();
        let mut tokens = vec![token_of(logins, "admin").await];
        for _ in 0..33 {
            world.sleep(Duration::from_millis(1)).await;
            tokens.push(token_of(logins, "ann").await);
        }
        let ended = (0..tokens.len()).filter(|at| !is_valid(logins, &tokens[*at]));
        assert_eq!(ended.collect::<Vec<_>>(), [1]);
    });
}

#[test]
fn a_wrong_password_gets_no_session_and_is_delayed() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let logins = Secured::start(&world, &[]).await.broker.server().logins();
        let began = world.mono();
        assert!(logins.log_in(&client(), "ann", b"wrong").await.is_err());
        assert!(world.mono() - began >= Duration::from_millis(100));
    });
}
