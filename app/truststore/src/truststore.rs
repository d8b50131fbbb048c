//! The trusted certificates, and the verification of a peer against them.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, TrustAnchor, UnixTime};
use rustls::{CertificateError, DistinguishedName, OtherError};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath};
use x509_cert::der::{self, Encode};

use crate::{Certificate, Purpose, chain};

/// Trusted certificates. Each matches itself, and a CA also the certificates that it has signed.
#[derive(Debug, Default)]
pub struct Truststore {
    entries: Vec<Certificate>,
    /// The CAs, as webpki takes them.
    anchors: Vec<TrustAnchor<'static>>,
    /// For each anchor, its index in `entries`.
    anchor_entries: Vec<usize>,
}

/// A certificate of a truststore cannot be parsed. The operator must remove or replace it.
#[derive(Debug, thiserror::Error)]
#[error("certificate {number} is invalid: {error}")]
pub struct InvalidEntry {
    number: usize,
    error: der::Error,
}

impl Truststore {
    /// The certificates that the operating system trusts, except invalid ones. Blocks on the disk.
    #[must_use]
    pub fn system() -> Self {
        let mut truststore = Self::default();
        let all = rustls_native_certs::load_native_certs().certs;
        for entry in all.iter().filter_map(|it| Certificate::parse(it).ok()) {
            truststore.add(entry);
        }
        truststore
    }

    /// Adds the `certificates` of a file.
    ///
    /// # Errors
    /// [`InvalidEntry`].
    pub fn with(mut self, certificates: &[CertificateDer<'_>]) -> Result<Self, InvalidEntry> {
        for (encoded, number) in certificates.iter().zip(1..) {
            self.add(Certificate::parse(encoded).map_err(|error| InvalidEntry { number, error })?);
        }
        Ok(self)
    }

    /// All entries, including those that are not CAs.
    #[must_use]
    pub fn entries(&self) -> &[Certificate] {
        &self.entries
    }

    /// The issuers by which a client chooses its certificate. Source: RFC 8446, 4.2.4.
    #[must_use]
    pub fn issuer_names(&self) -> Vec<DistinguishedName> {
        let name = |entry: &Certificate| {
            let fields = &entry.fields;
            let name = if entry.is_ca() {
                fields.subject()
            } else {
                fields.issuer()
            };
            name.to_der().ok()
        };
        let names: BTreeSet<_> = self.entries.iter().filter_map(name).collect();
        names.into_iter().map(DistinguishedName::from).collect()
    }

    /// Decides on a `chain` whose signatures a TLS library has verified. It starts with the peer's
    /// own certificate.
    ///
    /// # Errors
    /// The peer is not trusted; fail the handshake.
    pub fn check_chain(
        &self,
        chain: &[Certificate],
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<(), CertificateError> {
        let is_entry =
            |it: &Certificate| self.entries.iter().any(|entry| entry.encoded == it.encoded);
        let entry_at = chain.iter().position(is_entry);
        let entry_at = entry_at.ok_or(CertificateError::UnknownIssuer)?;
        chain::check(&chain[..=entry_at], purpose, now)
    }

    /// For rustls: finds a chain from `own` to an entry that [`Self::check_chain`] accepts, and
    /// returns it. The host name is not checked.
    ///
    /// # Errors
    /// The peer is not trusted; fail the handshake.
    pub fn verify(
        &self,
        (own, intermediates): (&CertificateDer<'_>, &[CertificateDer<'_>]),
        purpose: Purpose,
        now: UnixTime,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<Vec<Certificate>, CertificateError> {
        let end_entity = EndEntityCert::try_from(own).map_err(convert)?;
        let own = parse(own)?;
        // webpki tries further paths after a rejection, and cannot return our error.
        let verdict = RefCell::new(None);
        let check_path = |path: &VerifiedPath<'_>| {
            let checked = self
                .chain_of(&own, path)
                .and_then(|chain| self.check_chain(&chain, purpose, now).map(|()| chain));
            let result = checked.as_ref().map(drop);
            let result = result.map_err(|_| webpki::Error::UnknownIssuer);
            verdict.replace(Some(checked));
            result
        };
        let usage = match purpose {
            Purpose::Client => KeyUsage::client_auth(),
            Purpose::Server => KeyUsage::server_auth(),
        };
        let found = end_entity.verify_for_usage(
            algorithms.all,
            &self.anchors,
            intermediates,
            now,
            usage,
            None,
            Some(&check_path),
        );
        let error = match (found, verdict.take()) {
            (Ok(_), verdict) => return verdict.expect("webpki checks the path that it returns"),
            (Err(_), Some(Err(error))) => error,
            (Err(error), _) => convert(error),
        };
        let alone = vec![own];
        match self.check_chain(&alone, purpose, now) {
            Err(CertificateError::UnknownIssuer) => Err(error),
            checked => checked.map(|()| alone),
        }
    }

    fn add(&mut self, entry: Certificate) {
        if entry.is_ca()
            && let Ok(anchor) = webpki::anchor_from_trusted_cert(&entry.encoded)
        {
            self.anchors.push(anchor.to_owned());
            self.anchor_entries.push(self.entries.len());
        }
        self.entries.push(entry);
    }

    fn chain_of(
        &self,
        own: &Certificate,
        path: &VerifiedPath<'_>,
    ) -> Result<Vec<Certificate>, CertificateError> {
        let mut chain = vec![own.clone()];
        for intermediate in path.intermediate_certificates() {
            chain.push(parse(&intermediate.der())?);
        }
        // By address, because a CA and its renewed certificate have equal anchors.
        let at = (self.anchors.iter()).position(|it| std::ptr::eq(it, path.anchor()));
        let at = at.expect("webpki borrows one of these anchors");
        chain.push(self.entries[self.anchor_entries[at]].clone());
        Ok(chain)
    }
}

fn parse(encoded: &[u8]) -> Result<Certificate, CertificateError> {
    Certificate::parse(encoded).map_err(|_| CertificateError::BadEncoding)
}

/// The variant decides which alert the peer gets.
fn convert(error: webpki::Error) -> CertificateError {
    match error {
        webpki::Error::BadDer => CertificateError::BadEncoding,
        webpki::Error::UnknownIssuer => CertificateError::UnknownIssuer,
        webpki::Error::InvalidSignatureForPublicKey => CertificateError::BadSignature,
        webpki::Error::RequiredEkuNotFoundContext(_) => CertificateError::InvalidPurpose,
        webpki::Error::CertExpired { time, not_after } => {
            CertificateError::ExpiredContext { time, not_after }
        }
        webpki::Error::CertNotValidYet { time, not_before } => {
            CertificateError::NotValidYetContext { time, not_before }
        }
        other => CertificateError::Other(OtherError(Arc::new(other))),
    }
}
