//! Lists and closes the client connections of all brokers and protocols, for `highwater client`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use highwater_broker::access::Router;
use highwater_broker::{Broker, ClientConnection, ClientInfo, CloseReason};
use highwater_protocol_admin::{
    ClientCursor, ClientDescription, ClientFilter, ClientPage, DisconnectClients, ListClients,
};
use highwater_protocol_peer::{Handlers, Request};
use highwater_runtime::info;
use highwater_types::{BrokerId, Principal};

use crate::peer::{DisconnectLocalClients, ListLocalClients};

/// How long a broker may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) fn add_handlers(broker: &Arc<Broker>, handlers: &mut Handlers) {
    handlers.add(broker, async |broker, _, request: ListClients| {
        Ok(list(broker, request).await)
    });
    handlers.add(broker, async |broker, _, ListLocalClients(request)| {
        Ok(list_local(&broker, request))
    });
    handlers.add(broker, async |broker, _, DisconnectClients(filter)| {
        let ids = broker_ids(&broker);
        let calls = ids
            .iter()
            .map(|id| (*id, DisconnectLocalClients(filter.clone())));
        let counts = call_each(broker, calls.collect()).await;
        Ok(ids.into_iter().zip(counts).collect())
    });
    handlers.add(broker, async |broker, _, DisconnectLocalClients(filter)| {
        Ok(disconnect_local(&broker, &filter).await)
    });
}

/// All registered brokers: a fenced one may still have clients.
fn broker_ids(broker: &Broker) -> BTreeSet<BrokerId> {
    let metadata = broker.metadata();
    metadata
        .state()
        .brokers()
        .map(|it| it.id)
        .chain([metadata.broker()])
        .collect()
}

async fn call_each<R: Request>(
    broker: Arc<Broker>,
    calls: Vec<(BrokerId, R)>,
) -> Vec<Option<R::Response>> {
    let responses = Router::shared(broker)
        .call_each(calls, RESPONSE_TIMEOUT, false)
        .await;
    responses.into_iter().map(|it| it?.ok()).collect()
}

async fn list(broker: Arc<Broker>, request: ListClients) -> ClientPage {
    let ids = broker_ids(&broker);
    let id = request
        .cursor
        .broker
        .or(ids.first().copied())
        .expect("there is a broker");
    let response = call_each(broker, vec![(id, ListLocalClients(request))])
        .await
        .remove(0);
    let mut page = response.unwrap_or(ClientPage {
        broker: id,
        clients: None,
        next: None,
    });
    let following = ids.into_iter().find(|it| *it > id);
    page.next = page.next.or(following.map(|it| ClientCursor {
        broker: Some(it),
        after: None,
    }));
    page
}

fn list_local(broker: &Broker, ListClients { filter, cursor }: ListClients) -> ClientPage {
    let user = filter.user.as_deref().map(Principal::user);
    let after = cursor.after.map(|(user, id)| (Principal::user(&user), id));
    let (page, next) = broker.connections().page(after, user.as_ref());
    let name = |it: &Principal| it.user_name().expect("the client has logged in").to_owned();
    let describe = |connection: Arc<ClientConnection>| {
        let client = connection.info();
        matches(&filter, &client).then(|| ClientDescription {
            user: name(&client.principal),
            client_id: client.client_id.as_deref().unwrap_or_default().to_owned(),
            address: client.address,
            protocol: client.protocol.label().to_owned(),
            connected_ms: connection.connected_ms(),
        })
    };
    let broker = broker.metadata().broker();
    ClientPage {
        broker,
        clients: Some(page.into_iter().filter_map(describe).collect()),
        next: next.map(|(user, id)| ClientCursor {
            broker: Some(broker),
            after: Some((name(&user), id)),
        }),
    }
}

async fn disconnect_local(broker: &Broker, filter: &ClientFilter) -> u64 {
    let user = filter.user.as_deref().map(Principal::user);
    let count = broker
        .connections()
        .close_matching(user.as_ref(), CloseReason::Disconnected, &|it| {
            matches(filter, it)
        })
        .await;
    if count > 0 {
        info!(
            broker.runtime(),
            "closed {count} connections for `highwater client disconnect`"
        );
    }
    count
}

/// Compares all but the user, by which the registry selects.
fn matches(filter: &ClientFilter, client: &ClientInfo) -> bool {
    let (client_id, (ip, port)) = (
        client.client_id.as_deref().unwrap_or_default(),
        client.address,
    );
    filter.client_id.as_ref().is_none_or(|it| it == client_id)
        && filter
            .protocol
            .as_ref()
            .is_none_or(|it| it == client.protocol.label())
        && filter
            .address
            .is_none_or(|it| (it.0.to_canonical(), it.1.unwrap_or(port)) == (ip, port))
}
