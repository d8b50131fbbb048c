//! One connection on rustls's unbuffered API.

use std::sync::Arc;
use std::task::Poll;

use bytes::BytesMut;
use highwater_runtime::NetError;
use highwater_truststore::{Certificate, Purpose, Truststore};
use rustls::client::UnbufferedClientConnection;
use rustls::pki_types::{ServerName, UnixTime};
use rustls::server::UnbufferedServerConnection;
use rustls::unbuffered::{ConnectionState, EncodeError, UnbufferedStatus};
use rustls::{CertificateError, ClientConfig, CommonState, ServerConfig};

use super::context::failed;
use super::explain::explain;
use super::records::{self, HEADER_BYTES};
use super::session::{Connection, Output, RECORD_BYTES};

/// Either end of a connection.
pub(super) struct RustlsConnection {
    side: Side,
    /// A server's configuration, until the ClientHello is complete.
    before_hello: Option<Arc<ServerConfig>>,
    /// The most plaintext in one record that the peer accepts.
    record_len: usize,
    /// Gives the text of an error, with the settings that the operator should check.
    explain: fn(&rustls::Error) -> String,
}

/// rustls's state of either end.
enum Side {
    Server(UnbufferedServerConnection),
    Client(UnbufferedClientConnection),
}

/// Evaluates `$body` with `$connection` bound to either kind of connection.
macro_rules! either {
    ($side:expr, $connection:ident => $body:expr) => {
        match $side {
            Side::Server($connection) => $body,
            Side::Client($connection) => $body,
        }
    };
}

impl RustlsConnection {
    pub(super) fn server(config: Arc<ServerConfig>) -> Result<Self, NetError> {
        let side = UnbufferedServerConnection::new(Arc::clone(&config));
        Ok(Self {
            side: Side::Server(side.map_err(failed)?),
            before_hello: Some(config),
            record_len: RECORD_BYTES,
            explain,
        })
    }

    /// The server's certificate must have `host` as a subject alternative name.
    pub(super) fn client(config: Arc<ClientConfig>, host: &str) -> Result<Self, NetError> {
        let name = ServerName::try_from(host.to_owned()).map_err(failed)?;
        let side = UnbufferedClientConnection::new(config, name);
        Ok(Self {
            side: Side::Client(side.map_err(failed)?),
            before_hello: None,
            record_len: RECORD_BYTES,
            explain,
        })
    }

    /// Replaces the texts of errors, which by default name the settings of listeners and bridges.
    pub(super) fn explained_by(self, explain: fn(&rustls::Error) -> String) -> Self {
        Self { explain, ..self }
    }

    fn common(&self) -> &CommonState {
        either!(&self.side, connection => connection)
    }

    /// Processes all complete records of `input`, in place.
    fn process(
        &mut self,
        input: &mut [u8],
        output: &mut Output,
        into: &mut BytesMut,
    ) -> Result<usize, String> {
        let mut at = 0;
        let mut step = |side: &mut Side| {
            either!(side, connection => {
                let UnbufferedStatus { discard, state } = connection.process_tls_records(&mut input[at..]);
                at += discard;
                take(output, state?, &mut at, into)
            })
        };
        let error = loop {
            match step(&mut self.side) {
                Ok(true) => {}
                Ok(false) => return Ok(at),
                Err(error) => break error,
            }
        };
        // rustls returns what it has queued, here the alert, before it looks at more input.
        while self.common().wants_write() && step(&mut self.side) == Ok(true) {}
        Err((self.explain)(&error))
    }
}

impl Connection for RustlsConnection {
    fn is_handshaking(&self) -> bool {
        self.common().is_handshaking()
    }

    /// rustls does not keep the chain that the verifier has found, so this finds it again.
    fn verified_chain(
        &self,
        truststore: &Truststore,
    ) -> Result<Vec<Certificate>, CertificateError> {
        let Some(presented) = self
            .common()
            .peer_certificates()
            .and_then(<[_]>::split_first)
        else {
            return Ok(Vec::new());
        };
        let purpose = match self.side {
            Side::Server(_) => Purpose::Client,
            Side::Client(_) => Purpose::Server,
        };
        let algorithms = super::provider().signature_verification_algorithms;
        truststore.verify(presented, purpose, UnixTime::now(), &algorithms)
    }

    fn record_len(&self) -> usize {
        self.record_len
    }

    fn receive(
        &mut self,
        input: &mut [u8],
        output: &mut Output,
        into: &mut BytesMut,
    ) -> Result<usize, String> {
        let Some(config) = &self.before_hello else {
            return self.process(input, output, into);
        };
        let Poll::Ready(record_len) = records::requested_len(input) else {
            return Ok(0);
        };
        // rustls fixes the record size when it creates a connection. This one has had no input.
        if record_len < RECORD_BYTES {
            let mut config = ServerConfig::clone(config);
            config.max_fragment_size = Some(HEADER_BYTES + record_len);
            let side = UnbufferedServerConnection::new(Arc::new(config));
            self.side = Side::Server(side.map_err(|error| explain(&error))?);
            self.record_len = record_len;
        }
        self.before_hello = None;
        let consumed = self.process(input, output, into)?;
        output.unsent = records::separate_messages(&output.unsent, record_len);
        Ok(consumed)
    }

    fn seal(
        &mut self,
        plaintext: Option<&[u8]>,
        incomplete: &mut [u8],
        out: &mut [u8],
        _unsent: &mut BytesMut,
    ) -> Result<usize, NetError> {
        if self.before_hello.is_some() {
            return Err(NetError::Closed);
        }
        // `receive` has processed every complete record, so this call consumes no input.
        let sealed = either!(&mut self.side, connection => {
            match connection.process_tls_records(incomplete).state {
                Ok(ConnectionState::WriteTraffic(mut traffic)) => match plaintext {
                    Some(plaintext) => traffic.encrypt(plaintext, out),
                    None => traffic.queue_close_notify(out),
                },
                _ => return Err(NetError::Closed),
            }
        });
        // TLS 1.2 cannot replace a key that has reached its limit of 2^24 records.
        sealed.map_err(failed)
    }
}

/// Takes what `state` offers. Returns `false` if it offers nothing.
fn take<Data>(
    output: &mut Output,
    state: ConnectionState<'_, '_, Data>,
    at: &mut usize,
    into: &mut BytesMut,
) -> Result<bool, rustls::Error> {
    match state {
        ConnectionState::ReadTraffic(mut traffic) => {
            while let Some(record) = traffic.next_record() {
                let record = record?;
                *at += record.discard;
                output.deliver(record.payload, into);
            }
        }
        ConnectionState::EncodeTlsData(mut message) => {
            if let Err(EncodeError::InsufficientSize(size)) = message.encode(&mut []) {
                let start = output.unsent.len();
                output.unsent.resize(start + size.required_size, 0);
                let encoded = message.encode(&mut output.unsent[start..]);
                encoded.expect("the buffer has the required size");
            }
        }
        ConnectionState::TransmitTlsData(queued) => queued.done(),
        ConnectionState::PeerClosed => output.is_peer_closed = true,
        _ => return Ok(false),
    }
    Ok(true)
}
