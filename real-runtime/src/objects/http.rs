//! Sends the requests of `object_store` with `ureq`, on the calling thread.

use std::io::Read;
use std::sync::OnceLock;
use std::time::Duration;

use bytes::Buf;
use highwater_truststore::Truststore;
use http_body_util::BodyExt;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use ureq::http::header::{CONTENT_LENGTH, EXPECT};
use ureq::http::request::Parts;
use ureq::http::{HeaderValue, Method, Request};
use ureq::{Agent, SendBody};

use super::s3_error::Failure;
use super::{REQUEST_TIMEOUT, THREADS_MAX, download};

/// For the DNS lookup, and again for the connection with its TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The longest time without any progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(20);
/// A larger body waits for `100 Continue`. Otherwise a rejection would appear as a reset connection.
const EAGER_BYTES_MAX: usize = 1 << 20;
const RESPONSE_BYTES_MAX: u64 = 1 << 30;
const ERROR_BYTES_MAX: u64 = 64 << 10;

/// Pools of connections, created on first use. A status other than 2xx is a [`Failure`].
#[derive(Debug, Default)]
pub(super) struct Transport {
    plain: OnceLock<Agent>,
    tls: OnceLock<Agent>,
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(Self::default()))
    }
}

#[async_trait::async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, body) = request.into_parts();
        let body = body.collect().await?.aggregate();
        self.exchange(head, body)
            .map_err(|failure| HttpError::new(HttpErrorKind::Unknown, failure))
    }
}

impl Transport {
    fn exchange(&self, mut head: Parts, body: impl Buf + 'static) -> Result<HttpResponse, Failure> {
        let agent = match head.uri.scheme_str() {
            Some("https") => self.tls.get_or_init(|| agent(Some(Truststore::system()))),
            _ => self.plain.get_or_init(|| agent(None)),
        };
        let len = body.remaining();
        if len > EAGER_BYTES_MAX {
            head.headers
                .insert(EXPECT, HeaderValue::from_static("100-continue"));
        }
        let body = if matches!(head.method, Method::PUT | Method::POST) {
            // S3 does not accept chunked encoding.
            head.headers.insert(CONTENT_LENGTH, len.into());
            SendBody::from_owned_reader(body.reader())
        } else {
            SendBody::none()
        };
        let (head, body) = agent.run(Request::from_parts(head, body))?.into_parts();
        if !head.status.is_success() {
            let mut bytes = Vec::new();
            body.into_reader()
                .take(ERROR_BYTES_MAX)
                .read_to_end(&mut bytes)
                .map_err(ureq::Error::from)?;
            return Err(Failure::of_response(
                &head,
                &String::from_utf8_lossy(&bytes),
            ));
        }
        let len = body.content_length().unwrap_or(0).min(RESPONSE_BYTES_MAX);
        let reader = body.into_with_config().limit(RESPONSE_BYTES_MAX).reader();
        let bytes = download::read_to_end(reader, len as usize).map_err(ureq::Error::from)?;
        Ok(HttpResponse::from_parts(head, bytes.into()))
    }
}

fn agent(truststore: Option<Truststore>) -> Agent {
    let config = Agent::config_builder()
        .user_agent(concat!("highwater/", env!("CARGO_PKG_VERSION")))
        .http_status_as_error(false)
        .max_redirects(0)
        .max_idle_connections(THREADS_MAX)
        .max_idle_connections_per_host(THREADS_MAX)
        .timeout_resolve(Some(CONNECT_TIMEOUT))
        .timeout_connect(Some(CONNECT_TIMEOUT))
        .timeout_per_read(Some(STALL_TIMEOUT))
        .timeout_per_write(Some(STALL_TIMEOUT))
        .timeout_global(Some(REQUEST_TIMEOUT));
    match truststore {
        Some(truststore) => crate::tls::https_agent(config.build(), truststore),
        // The credentials of an instance or pod come over plain HTTP, and must not pass a proxy.
        None => crate::tls::http_agent(config.proxy(None).build()),
    }
}
