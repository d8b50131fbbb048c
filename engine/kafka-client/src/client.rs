//! The connections of one core to one cluster.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use highwater_runtime::task::LocalBoxFuture;
use highwater_runtime::{Gauge, Runtime};
use highwater_types::LinkLogin;

use crate::connection::{Endpoint, METADATA_VERSIONS, Purpose};
use crate::search::{Search, candidates};
use crate::{ClientError, Cluster, Connection, Dialer, metadata_request};

/// After this time another broker is asked for metadata, in case this one is cut off from its
/// cluster. It is the default of Kafka's `metadata.max.age.ms`.
const METADATA_BROKER_AGE_MAX: Duration = Duration::from_secs(300);

/// How a [`Client`] reaches its cluster.
pub struct ClientOptions {
    /// The `HOST:PORT` of one or more brokers.
    pub bootstrap: Vec<String>,
    /// TLS and SASL.
    pub login: LinkLogin,
    /// The `client_id` of the requests.
    pub client_id: String,
    /// Counts a response while it is read. The caller counts what it keeps.
    pub memory: Gauge,
}

/// The connections of one core to one cluster. Dropping it closes those that nobody else holds.
///
/// A client belongs to the cluster of its first metadata, and returns no connection to another one.
pub struct Client {
    endpoint: Rc<Endpoint>,
    cluster_id: OnceCell<Option<String>>,
    brokers: RefCell<BTreeMap<i32, Broker>>,
    /// Finds and then holds the connection for metadata.
    search: RefCell<Option<Rc<Search>>>,
    search_count: Cell<usize>,
}

struct Broker {
    address: String,
    connection: Option<Connection>,
}

impl Client {
    /// A client that connects on first use.
    pub fn new(runtime: &Runtime, dialer: Arc<dyn Dialer>, options: ClientOptions) -> Rc<Self> {
        Rc::new(Self {
            endpoint: Rc::new(Endpoint::new(runtime, dialer, options)),
            cluster_id: OnceCell::new(),
            brokers: RefCell::default(),
            search: RefCell::default(),
            search_count: Cell::new(0),
        })
    }

    /// Metadata of `topics`, or of all, from any broker. Learns the brokers' addresses. `creates` is
    /// `allow_auto_topic_creation`.
    ///
    /// # Errors
    /// [`ClientError`] if no broker responds.
    pub fn metadata<'a>(
        &'a self,
        topics: Option<&'a [String]>,
        creates: bool,
    ) -> LocalBoxFuture<'a, Result<Cluster, ClientError>> {
        Box::pin(async move {
            let request = metadata_request(topics, creates);
            let mut connection = self.find_broker().await?;
            let mut response = connection.call(&request, METADATA_VERSIONS).await;
            if response.as_ref().is_err_and(ClientError::is_transient) {
                connection = self.find_broker().await?;
                response = connection.call(&request, METADATA_VERSIONS).await;
            }
            let cluster = Cluster::read(&response?).validated().map_err(|error| {
                connection.close();
                ClientError::of(connection.address(), error)
            })?;
            if *self.cluster_id.get_or_init(|| cluster.id.clone()) == cluster.id {
                self.learn(&cluster.brokers);
            } else {
                connection.close();
            }
            Ok(cluster)
        })
    }

    /// Whether `cluster` is the one to which this client belongs.
    #[must_use]
    pub fn belongs_to(&self, cluster: &Cluster) -> bool {
        self.cluster_id.get() == Some(&cluster.id)
    }

    /// Whether a broker now delays the requests for several seconds, because of a quota.
    #[must_use]
    pub fn is_throttled(&self) -> bool {
        self.endpoint.runtime.mono() < self.endpoint.throttled_until.get()
    }

    /// The open connection to `broker`, or a new one. Concurrent callers share one attempt, which
    /// continues if they give up.
    ///
    /// # Errors
    /// [`ClientError`]. Fetch the metadata before the next attempt.
    pub fn connection(&self, broker: i32) -> LocalBoxFuture<'_, Result<Connection, ClientError>> {
        Box::pin(async move {
            let connection = self.open(broker)?;
            connection.ready().await.map_err(|error| match error {
                ClientError::Connect { address, error } => ClientError::Advertised {
                    broker,
                    address,
                    error,
                },
                error => error,
            })?;
            self.check_cluster(connection)
        })
    }

    /// A connection to any broker, which no long request on a [`Client::connection`] blocks.
    ///
    /// # Errors
    /// [`ClientError`] if no broker responds.
    pub fn any_connection(&self) -> LocalBoxFuture<'_, Result<Connection, ClientError>> {
        Box::pin(async { self.check_cluster(self.find_broker().await?) })
    }

    fn open(&self, broker: i32) -> Result<Connection, ClientError> {
        let mut brokers = self.brokers.borrow_mut();
        let known = brokers
            .get_mut(&broker)
            .ok_or(ClientError::UnknownBroker(broker))?;
        known
            .connection
            .take_if(|connection| !connection.is_usable());
        let start = || Connection::start(&self.endpoint, &known.address, Purpose::Requests);
        Ok(known.connection.get_or_insert_with(start).clone())
    }

    /// Another cluster can take over an address between two requests for metadata.
    fn check_cluster(&self, connection: Connection) -> Result<Connection, ClientError> {
        if self
            .cluster_id
            .get()
            .is_some_and(|id| !connection.has_cluster_id(id))
        {
            connection.close();
            let address = connection.address().to_owned();
            return Err(ClientError::OtherCluster { address });
        }
        Ok(connection)
    }

    async fn find_broker(&self) -> Result<Connection, ClientError> {
        let has_others = self.brokers.borrow().len() > 1;
        let age_max = if has_others {
            METADATA_BROKER_AGE_MAX
        } else {
            Duration::MAX
        };
        let search = match self.search.take() {
            Some(search) if search.is_usable(age_max) => search,
            previous => {
                let last_used = previous.and_then(|search| search.found_address());
                let brokers = self.brokers.borrow();
                let known = Vec::from_iter(brokers.values().map(|broker| broker.address.clone()));
                let turn = self
                    .search_count
                    .replace(self.search_count.get().wrapping_add(1));
                let bootstrap = &self.endpoint.options.bootstrap;
                let addresses = candidates(&known, bootstrap, turn, last_used.as_deref());
                Rc::new(Search::new(&self.endpoint, addresses))
            }
        };
        self.search.replace(Some(Rc::clone(&search)));
        search.result().await
    }

    /// Replaces the known brokers, and keeps the connections to those with unchanged addresses.
    fn learn(&self, addresses: &BTreeMap<i32, String>) {
        let mut old = self.brokers.take();
        let brokers = addresses.iter().map(|(id, address)| {
            let kept = old.remove(id).filter(|broker| broker.address == *address);
            let broker = Broker {
                address: address.clone(),
                connection: kept.and_then(|broker| broker.connection),
            };
            (*id, broker)
        });
        self.brokers.replace(brokers.collect());
    }
}
