//! Replaces `openssl_context` in a build without the feature `openssl`, and rejects its use.

use highwater_metadata::settings::{ClientAuth, OpenSslSettings};
use highwater_runtime::NetError;
use rustls::pki_types::CertificateDer;

use super::context::failed;
use super::pem::{Identity, PemFile, TlsFileError};
use super::rustls_connection::RustlsConnection;

const MISSING: &str = "this program was built without the Cargo feature `openssl`";

pub(super) enum OpenSslContext {}

impl OpenSslContext {
    pub(super) fn server(
        own: Identity<'_>,
        _: Option<&PemFile>,
        _: ClientAuth,
        _: &OpenSslSettings,
    ) -> Result<Self, TlsFileError> {
        Err(own.chain.error(MISSING))
    }

    pub(super) fn client(
        _: &[CertificateDer<'_>],
        _: Option<Identity<'_>>,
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
