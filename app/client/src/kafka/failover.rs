//! Repeats requests across a controller election and the failure of the connected broker.

use std::thread;
use std::time::Instant;

use kafka_protocol::messages::MetadataRequest;

use super::Cluster;
use super::cluster::METADATA_MAX;
use super::{Client, ClientError, RETRY_PAUSE};

impl Client {
    /// Repeats `attempt`, which must be idempotent, while it fails with an
    /// [outage](ClientError::is_outage), for up to [`super::TIMEOUT`] after the first one.
    ///
    /// # Errors
    /// That of the last attempt.
    pub fn across_failover<T>(
        &mut self,
        mut attempt: impl FnMut(&mut Self) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let mut failing_since = None;
        loop {
            match self.try_or_switch_broker(&mut attempt) {
                Err(error) if error.is_outage() => {
                    let since = failing_since.get_or_insert_with(Instant::now);
                    if since.elapsed() >= self.retry_timeout() {
                        return Err(error);
                    }
                    thread::sleep(RETRY_PAUSE);
                }
                result => return result,
            }
        }
    }

    /// Runs `attempt` once. After an outage, later requests go to the next broker of the cluster,
    /// because the connected one may be reachable but isolated from the controller.
    ///
    /// # Errors
    /// That of `attempt`, or of the Metadata request that discovers the brokers.
    pub fn try_or_switch_broker<T>(
        &mut self,
        attempt: impl FnOnce(&mut Self) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        if self.in_process.is_some() {
            return attempt(self);
        }
        let result = self.discover().and_then(|()| attempt(self));
        if result.as_ref().is_err_and(ClientError::is_outage) {
            for addr in &self.discovered {
                if !self.bootstrap.contains(addr) {
                    self.bootstrap.push(addr.clone());
                }
            }
            self.bootstrap.rotate_left(1);
        }
        result
    }

    /// Learns the brokers of the cluster, so that this client and its later siblings outlive their bootstrap
    /// brokers.
    ///
    /// # Errors
    /// That of the Metadata request.
    pub fn discover(&mut self) -> Result<(), ClientError> {
        if self.discovered.is_empty() && self.in_process.is_none() {
            let request = MetadataRequest::default().with_topics(Some(Vec::new()));
            let cluster = Cluster::read(&self.call(&request, METADATA_MAX)?);
            self.discovered = cluster.brokers.into_values().collect();
        }
        Ok(())
    }
}
