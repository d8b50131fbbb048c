//! Decides whether the login of a will is revoked. Each broker has its own certificate files, so a
//! majority of those that respond must agree on a certificate.

use std::sync::Arc;

use highwater_broker::access::Router;
use highwater_broker::{Broker, Security};
use highwater_runtime::task::{LocalBoxFuture, join_all};
use highwater_runtime::{ChainIds, interval};
use highwater_types::ClusterLevel;

use super::format::StoredWill;
use crate::peer::IsCertificateRevoked;

/// Whether `will` must be discarded. Asks the other brokers only about a certificate that is revoked here.
pub(super) async fn is_revoked(
    (broker, security): (&Arc<Broker>, &Security),
    will: &StoredWill,
) -> bool {
    let revocations = security.revocations();
    if (revocations.is_stored_login_revoked(&will.user, &will.login)).await {
        return true;
    }
    let Some((listener, chain)) = &will.login.certificate else {
        return false;
    };
    let is_revoked_here = revocations.is_stored_chain_revoked(listener, chain).await;
    if !is_revoked_here || broker.level() < ClusterLevel::CHANGED_USERS {
        return is_revoked_here;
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
    let revocations = security.revocations();
    (revocations.is_stored_chain_revoked(&request.listener, &chain)).await
}
