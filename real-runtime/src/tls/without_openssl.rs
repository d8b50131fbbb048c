//! Replaces `openssl_context` in a build without the feature `openssl`, and rejects its use.

use std::sync::Arc;

use highwater_metadata::settings::{ClientAuth, OpenSslSettings};
use highwater_runtime::NetError;
use highwater_truststore::Truststore;

use super::context::failed;
use super::pem::{Identity, TlsFileError};
use super::rustls_connection::RustlsConnection;

const MISSING: &str = "this program was built without the Cargo feature `openssl`";

pub(super) enum OpenSslContext {}

impl OpenSslContext {
    pub(super) fn server(
        own: Identity<'_>,
        _: Option<&Arc<Truststore>>,
        _: ClientAuth,
        _: &OpenSslSettings,
    ) -> Result<Self, TlsFileError> {
        Err(own.chain.error(MISSING))
    }

    pub(super) fn client(
        _: &Arc<Truststore>,
        _: Option<Identity<'_>>,
        _: Option<&str>,
    ) -> Result<Self, NetError> {
        Err(failed(MISSING))
    }

    pub(super) fn accept(&self) -> Result<RustlsConnection, NetError> {
        match *self {}
    }

    pub(super) fn connect(&self, _: &str, _: bool) -> Result<RustlsConnection, NetError> {
        match *self {}
    }
}

pub(super) fn has_signed(_: &[u8], _: &[u8]) -> bool {
    false
}

pub(super) fn short_name(_oid: &str) -> Option<&'static str> {
    None
}
