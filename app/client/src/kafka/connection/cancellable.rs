//! Requests with a timeout of their own, which the caller can cancel while it waits.

use std::io;
use std::time::{Duration, Instant};

use highwater_protocol_kafka::message::protocol::{Decodable, Request};

use super::{ClientError, Connection};
use crate::login::is_timeout;

/// The interval at which a wait checks for cancellation.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

impl Connection {
    /// Like [`Connection::call`], but waits up to `limit` for the response to begin, and gives up
    /// once `is_cancelled`. After an error the connection must be discarded.
    pub(in crate::kafka) fn call_within<Q: Request + 'static>(
        &mut self,
        request: &Q,
        version_max: i16,
        limit: Duration,
        is_cancelled: &dyn Fn() -> bool,
    ) -> Result<Q::Response, ClientError> {
        self.authenticated(|this| {
            let version = this.version::<Q>(version_max)?;
            let expected = this.send(request, version)?;
            this.await_response(limit, is_cancelled)?;
            let mut response = this.receive(expected)?;
            Q::Response::decode(&mut response, version)
                .map_err(|error| this.malformed(error.to_string()))
        })
    }

    fn await_response(
        &mut self,
        limit: Duration,
        is_cancelled: &dyn Fn() -> bool,
    ) -> Result<(), ClientError> {
        let (began, timeout) = (Instant::now(), self.timeout);
        self.set_timeout(CHECK_INTERVAL)?;
        // Any other error surfaces when the response is read.
        let is_silent =
            |error: io::Error| is_timeout(&error) || error.kind() == io::ErrorKind::Interrupted;
        while self.stream.wait_for_data().is_err_and(is_silent) {
            if is_cancelled() || began.elapsed() >= limit {
                let (addr, seconds) = (self.addr.clone(), began.elapsed().as_secs());
                return Err(ClientError::TimedOut { addr, seconds });
            }
        }
        self.set_timeout(timeout)
    }
}
