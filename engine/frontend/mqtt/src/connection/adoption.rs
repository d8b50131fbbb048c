//! Decides whether a client that logs in continues the session that it had without a login.

use highwater_metadata::acl::Identity;
use highwater_runtime::{info, interval};
use highwater_types::{ClusterLevel, SessionKey};

use crate::context::authorization::{AclSnapshot, session_key};
use crate::frontend::Hub;
use crate::store::{self, format::decode_subscriptions};

/// Whether `who`, whose session `key` has no subscriptions, gets the offline session that `ANONYMOUS` has
/// with that client id. The user must have a right to it, and anonymous clients must have lost theirs.
/// The caller limits the time.
pub(super) async fn is_due(hub: &Hub, who: &Identity, key: &SessionKey) -> bool {
    let (ctx, client_id) = (&hub.ctx, key.client_id());
    let anonymous = session_key(client_id.into(), Identity::ANONYMOUS);
    if anonymous == *key || ctx.broker.level() < ClusterLevel::CHANGED_USERS {
        return false;
    }
    let session = loop {
        match store::describe((&hub.frontend.store, &hub.router), &anonymous).await {
            Some(Some(session)) if session.disconnected_ms.is_some() => break session,
            Some(_) => return false,
            None => hub.runtime().sleep(interval::RETRY).await,
        }
    };
    let subscriptions = decode_subscriptions(&session.subscriptions).unwrap_or_default();
    let acls = AclSnapshot::new(ctx);
    let allowed_count = |who: &Identity| {
        let filters = subscriptions.iter().map(|stored| &*stored.filter);
        let is_allowed = |filter: &&str| acls.subscribe((who, client_id), filter).1.is_allowed();
        filters.filter(is_allowed).count()
    };
    let is_in_use = || {
        let anonymous = ctx.security.identity(Identity::ANONYMOUS, who.host);
        ctx.admits_anonymous() && allowed_count(&anonymous) > 0
    };
    // A filter that everyone may use must not let a user discard the backlog of another's device.
    let needed = if who.user() == client_id {
        1
    } else {
        subscriptions.len().max(1)
    };
    let is_due = allowed_count(who) >= needed && !is_in_use();
    if is_due {
        hub.runtime().mark("mqtt.session-adopted");
        info!(
            hub.runtime(),
            client_id = client_id,
            "an MQTT client has logged in, and continues the session that it had as ANONYMOUS"
        );
    }
    is_due
}
