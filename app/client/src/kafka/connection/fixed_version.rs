//! Requests in a version that the caller chooses, for tests and the load generator.

use std::net::TcpStream;
use std::time::Duration;

use highwater_protocol_kafka::message::protocol::{Decodable, Request};

use super::{ClientError, Connection};
use crate::login::{Login, Stream};

impl Connection {
    /// Wraps `socket`, which is connected to the plaintext listener `addr`, for
    /// [`Connection::call_in_version`]. Sends nothing. Each response may take `timeout`.
    ///
    /// # Errors
    /// [`ClientError::Broken`] if the timeout cannot be set.
    pub fn plaintext(
        addr: String,
        socket: TcpStream,
        timeout: Duration,
    ) -> Result<Self, ClientError> {
        let mut connection =
            Self::over(addr, Stream::plaintext(socket), &Login::default(), timeout);
        connection.set_timeout(timeout)?;
        Ok(connection)
    }

    /// Sends `request` in exactly `version`, and waits for the response. Error codes in the
    /// response are left to the caller.
    ///
    /// # Errors
    /// The connection failed or timed out, or the response is malformed. Discard the connection.
    pub fn call_in_version<Q: Request + 'static>(
        &mut self,
        request: &Q,
        version: i16,
    ) -> Result<Q::Response, ClientError> {
        let expected = self.send(request, version)?;
        let mut body = self.receive(expected)?;
        Q::Response::decode(&mut body, version).map_err(|error| self.malformed(error.to_string()))
    }
}
