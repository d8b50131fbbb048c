//! The revoked certificates of one TLS context, and the open connections that they may end.
//!
//! One set of issuers and serial numbers decides for handshakes and for open connections. The lists
//! are verified once, in [`super::crl`]. rustls would check their signatures in each handshake, and
//! reject every certificate of the issuer if one is wrong.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::fd::RawFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use highwater_runtime::Lock;
use highwater_truststore::Certificate;
use rustls::pki_types::CertificateDer;
use rustls::{CertificateError, Error};
use x509_cert::serial_number::SerialNumber;

use super::crl::VerifiedLists;

/// A hash of the issuer and the serial number. A collision cannot admit a revoked certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct CertificateId(u64);

/// The content of `ssl.crl.location`.
#[derive(Debug, Default)]
pub(super) struct RevokedSet(BTreeSet<CertificateId>);

/// The current [`RevokedSet`], and the open connections whose peer has a certificate.
#[derive(Default)]
pub(super) struct Revocations(Lock<State>);

#[derive(Default)]
struct State {
    revoked: Arc<RevokedSet>,
    open: BTreeMap<RawFd, Arc<PeerChain>>,
}

struct PeerChain {
    certificates: Box<[CertificateId]>,
    is_revoked: AtomicBool,
}

/// The entry of one connection in [`Revocations`]. It must be dropped before its socket is closed.
pub(super) struct RevocationWatch {
    revocations: Arc<Revocations>,
    socket: RawFd,
    chain: Arc<PeerChain>,
}

impl CertificateId {
    /// Without a `serial`, the id stands for all certificates of `issuer`.
    fn new(issuer: &str, serial: Option<&SerialNumber>) -> Self {
        let mut hasher = DefaultHasher::new();
        (issuer, serial.map(SerialNumber::as_bytes)).hash(&mut hasher);
        Self(hasher.finish())
    }

    /// The ids that revoke `certificate`. A peer need not send a CA that the truststore has, so one
    /// of them is that of the issuer.
    fn of(certificate: &Certificate) -> [Self; 2] {
        let issuer = certificate.fields.issuer.to_string();
        [Some(&certificate.fields.serial_number), None].map(|serial| Self::new(&issuer, serial))
    }
}

impl RevokedSet {
    pub(super) fn of(lists: &VerifiedLists) -> Arc<Self> {
        let mut revoked = BTreeSet::new();
        for list in lists.lists() {
            let issuer = list.issuer.to_string();
            let entries = list.revoked_certificates.iter().flatten();
            revoked.extend(entries.map(|it| CertificateId::new(&issuer, Some(&it.serial_number))));
        }
        for authority in lists.revoked_authorities() {
            revoked.insert(CertificateId::new(&authority.subject.to_string(), None));
        }
        Arc::new(Self(revoked))
    }

    /// Fails if a certificate of `chain` is revoked.
    pub(super) fn check_chain(&self, chain: &[Certificate]) -> Result<(), Error> {
        self.check(&Vec::from_iter(chain.iter().flat_map(CertificateId::of)))
    }

    fn check(&self, chain: &[CertificateId]) -> Result<(), Error> {
        if chain.iter().any(|it| self.0.contains(it)) {
            Err(CertificateError::Revoked.into())
        } else {
            Ok(())
        }
    }
}

impl Revocations {
    /// Applies a new list, and shuts down the sockets of the connections that it revokes. That ends
    /// their reads and blocked writes, on any thread and for any protocol.
    pub(super) fn replace(&self, revoked: &Arc<RevokedSet>) {
        let mut state = self.0.lock();
        state.revoked = Arc::clone(revoked);
        let mut count = 0;
        for (socket, chain) in state
            .open
            .extract_if(.., |_, it| revoked.check(&it.certificates).is_err())
        {
            chain.is_revoked.store(true, Ordering::Release);
            // SAFETY: the call takes no pointer. The descriptor is still this connection's, because
            // its watch is dropped first, which waits for the lock.
            let _ = unsafe { libc::shutdown(socket, libc::SHUT_RDWR) };
            count += 1;
        }
        drop(state);
        if count > 0 {
            tracing::info!(
                "closed {count} connections: ssl.crl.location revokes their certificate"
            );
        }
    }

    /// Adds a connection whose handshake is complete.
    ///
    /// # Errors
    /// A certificate of `chain` is revoked, perhaps since the handshake began.
    pub(super) fn watch(
        self: &Arc<Self>,
        socket: RawFd,
        chain: &[CertificateDer<'_>],
    ) -> Result<RevocationWatch, Error> {
        let certificates = chain
            .iter()
            .map(|it| Certificate::parse(it).map(|parsed| CertificateId::of(&parsed)))
            .collect::<Result<Vec<_>, _>>()
            .map_err(|_| CertificateError::BadEncoding)?;
        let chain = Arc::new(PeerChain {
            certificates: certificates.concat().into(),
            is_revoked: AtomicBool::new(false),
        });
        let mut state = self.0.lock();
        state.revoked.check(&chain.certificates)?;
        state.open.insert(socket, Arc::clone(&chain));
        Ok(RevocationWatch {
            revocations: Arc::clone(self),
            socket,
            chain,
        })
    }
}

impl RevocationWatch {
    pub(super) fn is_revoked(&self) -> bool {
        self.chain.is_revoked.load(Ordering::Acquire)
    }
}

impl Drop for RevocationWatch {
    fn drop(&mut self) {
        self.revocations.0.lock().open.remove(&self.socket);
    }
}
