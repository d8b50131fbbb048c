//! The other cluster of a link: a client that follows the definition, and checks whom it has reached.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use highwater_broker::Broker;
use highwater_kafka_client::{Client, ClientError, ClientOptions, Cluster, Connection, Dialer};
use highwater_metadata::links::LinkError;
use highwater_protocol_admin::links::{OTHER_DESTINATION, PAUSED};
use highwater_protocol_admin::{decode_response, encode_request};
use highwater_protocol_peer::{PeerRejection, Request, Response};
use highwater_runtime::Gauge;
use highwater_types::{Link, LinkDefinition};

use crate::context::LinkContext;
use crate::peer::IdentifyLink;

/// Why the other cluster cannot be used now. The link reports it, and tries again after a backoff.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum RemoteError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(transparent)]
    Link(#[from] LinkError),
    #[error(
        "the link sends to the cluster {expected}, but its address now leads to the cluster {found}. \
         {OTHER_DESTINATION}"
    )]
    OtherDestination { expected: String, found: String },
    #[error("the id of the other cluster is not stored yet, which needs this cluster's controller")]
    Unidentified,
    #[error("{PAUSED}")]
    Paused,
}

/// The connections of one task to the other cluster.
pub(crate) struct Remote {
    context: Arc<LinkContext>,
    /// The client, and the link for which it was created.
    current: RefCell<Option<(Arc<Link>, Rc<Client>)>>,
}

/// The metadata of the cluster with the link's [`Link::remote_cluster_id`].
pub(crate) struct RemoteView {
    /// The link as of this request.
    pub(crate) link: Arc<Link>,
    /// Knows the brokers of `cluster`.
    pub(crate) client: Rc<Client>,
    pub(crate) cluster: Cluster,
}

impl Remote {
    pub(crate) fn new(context: &Arc<LinkContext>) -> Self {
        Self {
            context: Arc::clone(context),
            current: RefCell::default(),
        }
    }

    /// Fetches the metadata of `topics`, or of all. `creates` allows their automatic creation. Call it
    /// after every failure, and when the link has changed.
    pub(crate) async fn refresh(
        &self,
        topics: Option<&[String]>,
        creates: bool,
    ) -> Result<RemoteView, RemoteError> {
        if self.context.is_paused() {
            return Err(RemoteError::Paused);
        }
        let (mut link, mut client) = self.client()?;
        if link.remote_cluster_id.is_none() {
            // Without topics, so that nothing is created in a cluster that is then rejected.
            let remote_cluster_id = cluster_id(&client.metadata(Some(&[]), false).await?);
            if **self.context.broker.metadata().state().cluster_id() == *remote_cluster_id {
                return Err(LinkError::OwnCluster.into());
            }
            let request = IdentifyLink {
                link: Link::clone(&link),
                remote_cluster_id,
            };
            self.context.commit(request).await;
            link = self.client()?.0;
        }
        let expected = link
            .remote_cluster_id
            .clone()
            .ok_or(RemoteError::Unidentified)?;
        let mut cluster = client.metadata(topics, creates).await?;
        if cluster_id(&cluster) == expected && !client.belongs_to(&cluster) {
            // `--replace` has accepted another cluster at the same address.
            self.current.take();
            client = self.client()?.1;
            cluster = client.metadata(topics, creates).await?;
        }
        let found = cluster_id(&cluster);
        if found == expected {
            return Ok(RemoteView {
                link,
                client,
                cluster,
            });
        }
        // The client may belong to the wrong cluster.
        self.current.take();
        Err(if link.definition.is_push() {
            RemoteError::OtherDestination { expected, found }
        } else {
            LinkError::OtherCluster { expected, found }.into()
        })
    }

    /// The current link, and a client with its addresses and credentials.
    fn client(&self) -> Result<(Arc<Link>, Rc<Client>), LinkError> {
        let context = &self.context;
        let link = context
            .link()
            .ok_or_else(|| LinkError::Unknown(context.name.clone()))?;
        let new = &link.definition;
        let client = match self.current.take() {
            Some((old, client))
                if (&old.definition.bootstrap, &old.definition.login)
                    == (&new.bootstrap, &new.login) =>
            {
                client
            }
            _ => new_client(
                &context.broker,
                Arc::clone(&context.dialer),
                &context.memory,
                new,
            ),
        };
        self.current
            .replace(Some((Arc::clone(&link), Rc::clone(&client))));
        Ok((link, client))
    }
}

/// A client for the other cluster of `definition`. It connects on first use.
pub(crate) fn new_client(
    broker: &Broker,
    dialer: Arc<dyn Dialer>,
    memory: &Gauge,
    definition: &LinkDefinition,
) -> Rc<Client> {
    let options = ClientOptions {
        bootstrap: definition.bootstrap.clone(),
        login: definition.login.clone(),
        client_id: definition.client_id(),
        memory: memory.clone(),
    };
    Client::new(broker.runtime(), dialer, options)
}

/// Sends a request that only Highwater serves. Any other broker is not asked, because it would close the
/// connection.
pub(crate) async fn call_admin<R: Request>(
    connection: &Connection,
    request: &R,
) -> Result<Response<R>, ClientError> {
    if !connection.is_highwater() {
        return Ok(Err(PeerRejection::Unsupported));
    }
    let body = connection.call_encoded(|id| encode_request(request, id.cast_unsigned()));
    Ok(response_of::<R>(body.await?))
}

/// Decodes the `body` of a response to such a request.
pub(crate) fn response_of<R: Request>(body: Bytes) -> Response<R> {
    decode_response::<R>(body).unwrap_or_else(|error| Err(PeerRejection::impossible(error)))
}

/// The id under which `cluster` is stored. Some implementations of the protocol report none.
pub(crate) fn cluster_id(cluster: &Cluster) -> String {
    cluster.id.clone().unwrap_or_default()
}
