//! When a connection ends after a change of its password.

use highwater_metadata::{CommitError, CredentialChange, UserChangeError};
use highwater_runtime::task::{select_biased, timeout};
use highwater_sasl::CredentialId;

use super::logins::{change, change_with_grace};
use super::*;

/// For how many seconds a connection stays open after these passwords are set with grace periods.
fn seconds_open(changes: &[(Option<&str>, u64)]) -> u64 {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let secured = Secured::start(&world, &[]).await;
        let (mut ann, start) = (secured.log_in("ann").await, world.wall_ms());
        for (password, grace_s) in changes {
            change_with_grace(
                &secured,
                "ann",
                password.map(str::as_bytes),
                grace_s * 1_000,
            )
            .await;
        }
        assert_eq!(ann.frame().await, None);
        (world.wall_ms() - start).cast_unsigned() / 1_000
    })
}

#[test]
fn a_grace_period_can_be_shortened_but_not_extended_or_granted_later() {
    assert_eq!(seconds_open(&[(Some("a"), 9)]), 9);
    assert_eq!(seconds_open(&[(Some("a"), 9), (Some("b"), 30)]), 9);
    assert_eq!(seconds_open(&[(Some("a"), 9), (Some("b"), 3)]), 3);
    assert_eq!(seconds_open(&[(Some("a"), 9), (Some("b"), 0)]), 0);
    assert_eq!(seconds_open(&[(Some("a"), 0), (Some("b"), 9)]), 0);
}

#[test]
fn a_deletion_has_no_grace_period() {
    assert_eq!(seconds_open(&[(None, 9)]), 0);
    assert_eq!(
        seconds_open(&[(Some("a"), 9), (None, 9), (Some("b"), 9)]),
        0
    );
}

#[test]
fn a_connection_that_logs_in_again_with_the_new_password_outlives_the_grace_period() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let secured = Secured::start(&world, &[("connections.max.reauth.ms", "60000")]).await;
        let mut ann = secured.log_in("ann").await;
        change_with_grace(&secured, "ann", Some(b"new"), 5_000).await;
        assert_eq!(plain(&mut ann, "ann", b"new").await.error_code, 0);
        assert_eq!(
            timeout(&world.handle(), Duration::from_secs(9), ann.frame()).await,
            None
        );
    });
}

#[test]
fn the_old_password_cannot_be_restored_while_its_change_is_uncommitted() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let secured = Secured::start(&world, &[]).await;
        let (security, mut ann) = (
            secured.broker.server().security(),
            secured.broker.identity("ann"),
        );
        ann.credential = Some(CredentialId::of(&credential(PASSWORD)));
        // Proposes the change, and does not wait for its commit.
        select_biased(change(&secured, "ann", Some(b"new")), async {}).await;
        assert!(!security.is_revoked(&ann));

        let restore = [CredentialChange {
            user: "ann".into(),
            hash: ScramHash::Sha256,
            credential: Some(credential(PASSWORD)),
        }];
        let restored = secured
            .broker
            .metadata()
            .change_credentials(&restore, 0, &ann)
            .await;
        assert_eq!(
            restored,
            Err(CommitError::Rejected(UserChangeError::StaleLogin))
        );
    });
}
