//! Decides whether the login of a will is revoked. Each broker has its own certificate files, so a
//! majority of those that respond must agree on a certificate.

use std::sync::Arc;

use highwater_broker::access::Router;
use highwater_broker::{Broker, Security, StoredLogin};
use highwater_runtime::task::{LocalBoxFuture, join_all};
use highwater_runtime::{ChainIds, interval};
use highwater_types::ClusterLevel;

use super::format::StoredWill;
use crate::peer::IsCertificateRevoked;

/// See the module's documentation.
pub(super) async fn is_revoked(
    (broker, security): (&Arc<Broker>, &Security),
    will: &StoredWill,
) -> bool {
    let revocations = security.revocations();
    if !(revocations.is_stored_login_revoked(&will.user, &will.login)).await {
        return false;
    }
    let others = StoredLogin {
        certificate: None,
        ..will.login.clone()
    };
    let Some((listener, chain)) = &will.login.certificate else {
        return true;
    };
    if broker.level() < ClusterLevel::CHANGED_USERS
        || revocations
            .is_stored_login_revoked(&will.user, &others)
            .await
    {
        return true;
    }
    let request = IsCertificateRevoked {
        listener: Arc::clone(listener),
        trusted_by: chain.trusted_by.clone(),
        revoked_by: chain.revoked_by.clone(),
    };
    let (router, me) = (
        Router::shared(Arc::clone(broker)),
        broker.metadata().broker(),
    );
    let state = broker.metadata().state();
    let asked = state
        .brokers()
        .filter(|other| other.id != me && !other.fenced);
    let calls = asked.map(|other| {
        Box::pin(router.call(other.id, request.clone(), interval::SLOW_TICK))
            as LocalBoxFuture<'_, _>
    });
    let responses = join_all(calls.collect()).await;
    let votes = Vec::from_iter(responses.into_iter().flatten().flatten().chain([true]));
    2 * votes.iter().filter(|is_revoked| **is_revoked).count() > votes.len()
}

/// Handles [`IsCertificateRevoked`].
pub(crate) async fn handle(security: &Security, request: IsCertificateRevoked) -> bool {
    let chain = ChainIds {
        trusted_by: request.trusted_by,
        revoked_by: request.revoked_by,
    };
    let login = StoredLogin {
        certificate: Some((request.listener, Arc::new(chain))),
        ..StoredLogin::default()
    };
    (security.revocations().is_stored_login_revoked("", &login)).await
}
