//! A minimal HTTP client, which sends exactly the headers that a test gives it.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use serde_json::Value;

/// How long a response may take on a loaded machine.
const LIMIT: Duration = Duration::from_secs(60);

/// The header that every POST needs.
pub const JSON: &str = "Content-Type: application/json";

/// A client of one listener. Each request has its own connection.
pub struct HttpClient {
    /// The listener's address.
    pub addr: String,
    tls: Option<Arc<ClientConfig>>,
}

/// A complete response.
#[derive(Debug)]
pub struct Response {
    pub status: u16,
    /// The status line and the headers, whose names are in lower case.
    pub head: String,
    pub body: String,
}

impl HttpClient {
    /// A client without TLS.
    pub fn new(addr: &str) -> Self {
        let addr = addr.to_owned();
        Self { addr, tls: None }
    }

    /// A client that trusts the CA in `dir`, which `secure init` has written. It presents the
    /// certificate that `secure cert` has written for `user`.
    pub fn with_tls(addr: &str, dir: &Path, user: Option<&str>) -> Self {
        let certificate = |name: &str| {
            CertificateDer::from_pem_file(dir.join(format!("{name}.pem"))).expect("a certificate")
        };
        let mut roots = RootCertStore::empty();
        roots.add(certificate("ca")).expect("it is valid");
        #[allow(
            deprecated,
            reason = "it selects ring, the only provider in this build"
        )]
        let config = ClientConfig::builder().with_root_certificates(roots);
        let config = match user {
            None => config.with_no_client_auth(),
            Some(user) => {
                let key = PrivateKeyDer::from_pem_file(dir.join(format!("{user}-key.pem")));
                let config =
                    config.with_client_auth_cert(vec![certificate(user)], key.expect("a key"));
                config.expect("they match")
            }
        };
        let (addr, tls) = (addr.to_owned(), Some(Arc::new(config)));
        Self { addr, tls }
    }

    pub fn get(&self, path: &str, headers: &[&str]) -> Response {
        self.send("GET", path, headers, "").expect("a response")
    }

    pub fn post(&self, path: &str, headers: &[&str], body: &str) -> Response {
        self.send("POST", path, headers, body).expect("a response")
    }

    /// Sends a request. `Host` is the listener's address, unless `headers` has one.
    pub fn send(
        &self,
        method: &str,
        path: &str,
        headers: &[&str],
        body: &str,
    ) -> io::Result<Response> {
        let mut request = format!("{method} {path} HTTP/1.1\r\nConnection: close\r\n");
        if !headers.iter().any(|header| header.starts_with("Host:")) {
            request += &format!("Host: {}\r\n", self.addr);
        }
        request.extend(headers.iter().map(|header| format!("{header}\r\n")));
        request += &format!("Content-Length: {}\r\n\r\n{body}", body.len());
        exchange(&mut self.stream()?, &request)
    }

    /// Opens a connection, with TLS if the client has it.
    pub fn stream(&self) -> io::Result<Box<dyn Stream>> {
        let socket = self.connect()?;
        let Some(config) = &self.tls else {
            return Ok(Box::new(socket));
        };
        let name = "127.0.0.1".try_into().expect("an address");
        let connection = ClientConnection::new(Arc::clone(config), name).expect("a client");
        Ok(Box::new(StreamOwned::new(connection, socket)))
    }

    /// Opens a TCP connection.
    pub fn connect(&self) -> io::Result<TcpStream> {
        let socket = TcpStream::connect(&self.addr)?;
        socket.set_read_timeout(Some(LIMIT))?;
        Ok(socket)
    }
}

/// A TCP or TLS connection.
pub trait Stream: Read + Write {}

impl<T: Read + Write> Stream for T {}

fn exchange(stream: &mut (impl Read + Write), request: &str) -> io::Result<Response> {
    // A broker that rejects a request may close the connection before it has read the body.
    let sent = stream.write_all(request.as_bytes());
    let mut bytes = Vec::new();
    let received = stream.read_to_end(&mut bytes);
    let text = String::from_utf8_lossy(&bytes);
    let Some((head, body)) = text.split_once("\r\n\r\n") else {
        let error = sent.and(received).err();
        return Err(error.unwrap_or(io::ErrorKind::UnexpectedEof.into()));
    };
    Ok(Response {
        status: head[9..12].parse().expect("a status code"),
        head: head.to_owned(),
        body: body.to_owned(),
    })
}

impl Response {
    pub fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.head.lines().filter_map(|line| line.split_once(": "));
        headers.find(|(it, _)| *it == name).map(|(_, value)| value)
    }

    #[track_caller]
    pub fn json(&self) -> Value {
        assert_eq!(
            self.header("content-type"),
            Some("application/json"),
            "{self:?}"
        );
        serde_json::from_str(&self.body).expect("it is JSON")
    }

    /// Asserts the status, and a part of the error message.
    #[track_caller]
    pub fn assert_error(&self, status: u16, expected: &str) {
        assert_eq!(self.status, status, "{self:?}");
        let is_told = self.json()["error"]
            .as_str()
            .is_some_and(|it| it.contains(expected));
        assert!(is_told, "{self:?}");
    }
}
