//! The revoked certificates of one TLS context, and the open connections that they may end.
//!
//! A chain is revoked if a revocation list names it, or its entry has left the truststore. One
//! [`RevokedSet`] decides for handshakes, for open connections and for stored wills. The lists are
//! verified once, in [`super::crl`]. rustls would check their signatures in each handshake, and
//! reject every certificate of the issuer if one is wrong.

use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::RawFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use highwater_runtime::{CertificateId, ChainIds, Lock};
use highwater_truststore::{Certificate, Truststore};
use rustls::{CertificateError, Error};
use sha2::{Digest, Sha256};
use x509_cert::name::Name;
use x509_cert::serial_number::SerialNumber;

use super::crl::VerifiedLists;
use super::stored_name::stored_name;

/// The contents of `ssl.crl.location` and `ssl.truststore.location`.
#[derive(Debug)]
pub(super) struct RevokedSet {
    pub(super) truststore: Arc<Truststore>,
    entries: BTreeSet<CertificateId>,
    listed: BTreeSet<CertificateId>,
}

/// The current [`RevokedSet`], and the open connections whose peer has a certificate.
pub(super) struct Revocations(Lock<State>);

struct State {
    revoked: Arc<RevokedSet>,
    open: BTreeMap<RawFd, Arc<PeerChain>>,
}

struct PeerChain {
    ids: ChainIds,
    is_revoked: AtomicBool,
}

/// The entry of one connection in [`Revocations`]. It must be dropped before its socket is closed.
pub(super) struct RevocationWatch {
    revocations: Arc<Revocations>,
    socket: RawFd,
    chain: Arc<PeerChain>,
}

impl RevokedSet {
    pub(super) fn new(truststore: Arc<Truststore>, lists: &VerifiedLists) -> Arc<Self> {
        let mut listed = BTreeSet::new();
        for list in lists.lists() {
            let entries = list.revoked_certificates.iter().flatten();
            listed.extend(entries.map(|it| listed_id(&list.issuer, Some(&it.serial_number))));
        }
        for authority in lists.revoked_authorities() {
            listed.insert(listed_id(authority.subject(), None));
        }
        Arc::new(Self {
            entries: truststore.entries().iter().map(entry_id).collect(),
            truststore,
            listed,
        })
    }

    /// Whether a revocation list names a certificate of `chain`.
    pub(super) fn lists(&self, chain: &ChainIds) -> bool {
        chain.revoked_by.iter().any(|it| self.listed.contains(it))
    }

    /// Fails if `chain` is revoked.
    pub(super) fn check(&self, chain: &ChainIds) -> Result<(), Error> {
        if self.lists(chain) {
            return Err(CertificateError::Revoked.into());
        }
        if !chain.trusted_by.iter().any(|it| self.entries.contains(it)) {
            return Err(CertificateError::UnknownIssuer.into());
        }
        Ok(())
    }
}

impl Revocations {
    pub(super) fn new(revoked: &Arc<RevokedSet>) -> Arc<Self> {
        Arc::new(Self(Lock::new(State {
            revoked: Arc::clone(revoked),
            open: BTreeMap::new(),
        })))
    }

    pub(super) fn current(&self) -> Arc<RevokedSet> {
        Arc::clone(&self.0.lock().revoked)
    }

    /// Applies new files, and shuts down the sockets of the connections that they revoke. That ends
    /// their reads and blocked writes, on any thread and for any protocol.
    pub(super) fn replace(&self, revoked: &Arc<RevokedSet>) {
        let mut state = self.0.lock();
        state.revoked = Arc::clone(revoked);
        let mut count = 0;
        for (socket, chain) in state
            .open
            .extract_if(.., |_, it| revoked.check(&it.ids).is_err())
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
                "closed {count} connections: ssl.crl.location revokes their certificate, or \
                 ssl.truststore.location no longer trusts it"
            );
        }
    }

    /// Adds a connection whose handshake is complete.
    ///
    /// # Errors
    /// The chain is revoked, perhaps since the handshake began.
    pub(super) fn watch(
        self: &Arc<Self>,
        socket: RawFd,
        ids: ChainIds,
    ) -> Result<RevocationWatch, Error> {
        let chain = Arc::new(PeerChain {
            ids,
            is_revoked: AtomicBool::new(false),
        });
        let mut state = self.0.lock();
        state.revoked.check(&chain.ids)?;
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

/// The ids of a verified `chain`.
pub(super) fn chain_ids(chain: &[Certificate]) -> ChainIds {
    let fields = chain.iter().map(|it| &it.fields);
    let mut revoked_by: Vec<_> = fields
        .flat_map(|it| {
            [Some(it.serial_number()), None].map(|serial| listed_id(it.issuer(), serial))
        })
        .collect();
    revoked_by.sort_unstable();
    revoked_by.dedup();
    ChainIds {
        trusted_by: chain.iter().map(entry_id).collect(),
        revoked_by,
    }
}

/// Without a `serial`, the id stands for all certificates of `issuer`.
fn listed_id(issuer: &Name, serial: Option<&SerialNumber>) -> CertificateId {
    let serial = serial.map_or(&[][..], SerialNumber::as_bytes);
    hash(stored_name(issuer).as_bytes(), serial)
}

/// A CA is identified by its name and its key, so that renewing its certificate revokes nothing.
fn entry_id(entry: &Certificate) -> CertificateId {
    if !entry.is_ca() {
        return hash(&entry.encoded, &[]);
    }
    let key = &entry.fields.subject_public_key_info().subject_public_key;
    hash(
        stored_name(entry.fields.subject()).as_bytes(),
        key.raw_bytes(),
    )
}

/// Specified in `docs/format/sessions.md`.
fn hash(first: &[u8], second: &[u8]) -> CertificateId {
    let len = (first.len() as u32).to_be_bytes();
    let digest = Sha256::new_with_prefix(len)
        .chain_update(first)
        .chain_update(second)
        .finalize();
    *digest.first_chunk().expect("SHA-256 has 32 bytes")
}
