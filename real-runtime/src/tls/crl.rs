//! Verifies the certificate revocation lists in `ssl.crl.location` when the file is loaded.
//!
//! Source: RFC 5280, sections 5 and 6.3.

use std::time::SystemTime;

use highwater_metadata::settings::TlsSettings;
use highwater_truststore::{Certificate, Truststore};
use rustls::pki_types::CertificateDer;
use x509_cert::TbsCertificate;
use x509_cert::crl::TbsCertList;
use x509_cert::der::asn1::{BitStringRef, UintRef};
use x509_cert::der::oid::db::rfc5280::{
    ID_CE_CRL_NUMBER, ID_CE_DELTA_CRL_INDICATOR, ID_CE_ISSUING_DISTRIBUTION_POINT,
};
use x509_cert::der::{self, AnyRef, Decode, Encode, Reader, SliceReader, Tag};
use x509_cert::ext::pkix::KeyUsage;

use super::pem::{PemFile, TlsFileError};

/// The lists of one file, each signed by a trusted CA.
#[derive(Default)]
pub(super) struct VerifiedLists {
    /// The CAs of the truststore, and those in the file that have a chain to one of them.
    authorities: Vec<Authority>,
    lists: Vec<List>,
    /// Whether OpenSSL verifies the signatures, as it does those of the listener's clients.
    uses_openssl: bool,
}

#[derive(Clone)]
struct Authority {
    encoded: CertificateDer<'static>,
    fields: TbsCertificate,
}

struct List {
    signer: Authority,
    fields: TbsCertList,
}

impl VerifiedLists {
    /// Checks the issuer and the signature of each list in `file`. Expired lists are accepted, so
    /// that a broker can always restart with the file that it had.
    pub(super) fn verify(
        file: &PemFile,
        truststore: &Truststore,
        settings: &TlsSettings,
    ) -> Result<Self, TlsFileError> {
        let mut all = Self {
            authorities: Authority::all_of(truststore.entries().iter().cloned()),
            lists: Vec::new(),
            uses_openssl: settings.openssl.is_some(),
        };
        // A certificate that cannot be parsed is skipped, so that only its own lists are rejected.
        let appended = file.certificates().unwrap_or_default();
        let mut intermediates =
            Authority::all_of(appended.iter().filter_map(|it| Certificate::parse(it).ok()));
        while let Some(at) = intermediates.iter().position(|it| all.trusts(it)) {
            all.authorities.push(intermediates.swap_remove(at));
        }
        for (encoded, number) in file.revocation_lists()?.iter().zip(1..) {
            let list = all.verify_list(encoded);
            all.lists
                .push(list.map_err(|why| file.error(format!("list {number} {why}")))?);
        }
        Ok(all)
    }

    /// Checks that these lists may replace `previous`: a CA that is still trusted keeps its list or
    /// gets a newer one, and no new list has expired. Returns the reason for the operator otherwise.
    pub(super) fn check_update(&self, previous: &Self, now: SystemTime) -> Result<(), String> {
        let is_new = |list: &&List| previous.lists.iter().all(|it| it.fields != list.fields);
        if let Some(list) = self
            .lists
            .iter()
            .filter(is_new)
            .find(|it| it.is_expired(now))
        {
            let issuer = &list.fields.issuer;
            return Err(format!(
                "the list of {issuer} has expired; get a current one from that CA"
            ));
        }
        for old in previous.lists.iter().filter(|it| self.trusts(&it.signer)) {
            let replaces = |new: &List| {
                new.signer.is_same(&old.signer)
                    && new.scope().is_none_or(|it| Some(it) == old.scope())
                    && new.version() >= old.version()
            };
            if !self.lists.iter().any(replaces) && !self.revokes(&old.signer.fields) {
                return Err(format!(
                    "the list of {} is missing or older than the one in use, or has another scope, \
                     which would undo revocations; add the latest list, or restart the broker if \
                     this is intended",
                    old.fields.issuer
                ));
            }
        }
        Ok(())
    }

    /// Whether the next update of a list was due before `now`.
    pub(super) fn has_expired(&self, now: SystemTime) -> bool {
        self.lists.iter().any(|it| it.is_expired(now))
    }

    pub(super) fn lists(&self) -> impl Iterator<Item = &TbsCertList> {
        self.lists.iter().map(|it| &it.fields)
    }

    /// The known CAs that are revoked, or are below a revoked one.
    pub(super) fn revoked_authorities(&self) -> Vec<&TbsCertificate> {
        let all = self.authorities.iter().map(|it| &it.fields);
        let (mut revoked, mut others): (Vec<_>, Vec<_>) = all.partition(|it| self.revokes(it));
        while let Some(at) = others
            .iter()
            .position(|it| revoked.iter().any(|ca| ca.subject() == it.issuer()))
        {
            revoked.push(others.swap_remove(at));
        }
        revoked
    }

    fn revokes(&self, certificate: &TbsCertificate) -> bool {
        self.lists()
            .filter(|it| it.issuer == *certificate.issuer())
            .flat_map(|it| it.revoked_certificates.iter().flatten())
            .any(|it| it.serial_number == *certificate.serial_number())
    }

    fn trusts(&self, other: &Authority) -> bool {
        self.authorities.iter().any(|it| {
            let is_issuer = it.fields.subject() == other.fields.issuer();
            it.is_same(other) || is_issuer && self.is_signed_by(it, &other.encoded)
        })
    }

    fn is_signed_by(&self, signer: &Authority, encoded: &[u8]) -> bool {
        if self.uses_openssl {
            super::openssl_context::has_signed(&signer.encoded, encoded)
        } else {
            signer.has_signed(encoded) == Ok(true)
        }
    }

    fn verify_list(&self, encoded: &[u8]) -> Result<List, String> {
        let fields =
            parse_list(encoded).map_err(|error| format!("is not a valid CRL ({error})"))?;
        if (fields.crl_extensions.iter().flatten())
            .any(|it| it.extn_id == ID_CE_DELTA_CRL_INDICATOR)
        {
            return Err("is a delta CRL; use the CA's complete list".to_owned());
        }
        let issuer = &fields.issuer;
        let mut candidates = self
            .authorities
            .iter()
            .filter(|it| it.fields.subject() == issuer)
            .peekable();
        if candidates.peek().is_none() {
            return Err(format!(
                "is from {issuer}, which is not a CA of ssl.truststore.location; remove the list, \
                 or append the certificate of that intermediate CA to this file"
            ));
        }
        let signer = candidates.find(|it| it.may_sign_lists() && self.is_signed_by(it, encoded));
        let signer = signer.cloned().ok_or_else(|| {
            format!(
                "has no valid signature of {issuer}; get the list from that CA, which needs the \
                 key usage cRLSign; SHA-1 and unusual key types need ssl.provider=openssl"
            )
        })?;
        Ok(List { signer, fields })
    }
}

impl Authority {
    /// The CAs among `certificates`.
    fn all_of(certificates: impl Iterator<Item = Certificate>) -> Vec<Self> {
        let authorities = certificates.filter(Certificate::is_ca);
        authorities
            .map(|Certificate { encoded, fields }| Self { encoded, fields })
            .collect()
    }

    /// Whether both have the same name and key, as a renewed certificate does.
    fn is_same(&self, other: &Self) -> bool {
        self.fields.subject() == other.fields.subject()
            && self.fields.subject_public_key_info() == other.fields.subject_public_key_info()
    }

    fn may_sign_lists(&self) -> bool {
        let usage = self.fields.get_extension::<KeyUsage>();
        usage.is_ok_and(|it| it.is_none_or(|(_, usage)| usage.crl_sign()))
    }

    /// Verifies a certificate or a list. Both are a sequence of content, algorithm and signature.
    fn has_signed(&self, encoded: &[u8]) -> der::Result<bool> {
        let mut reader = SliceReader::new(AnyRef::from_der(encoded)?.value())?;
        let content = reader.tlv_bytes()?;
        let algorithm = AnyRef::decode(&mut reader)?.value();
        let signature = BitStringRef::decode(&mut reader)?.raw_bytes();
        let key = self.fields.subject_public_key_info();
        let key_algorithm = key.algorithm.to_der()?;
        let key_algorithm = AnyRef::from_der(&key_algorithm)?.value();
        let key = key.subject_public_key.raw_bytes();
        let supported = super::provider().signature_verification_algorithms.all;
        Ok(supported.iter().any(|it| {
            *it.signature_alg_id() == *algorithm
                && *it.public_key_alg_id() == *key_algorithm
                && it.verify_signature(key, content, signature).is_ok()
        }))
    }
}

impl List {
    fn is_expired(&self, now: SystemTime) -> bool {
        (self.fields.next_update).is_some_and(|at| at.to_system_time() < now)
    }

    /// The extension that limits the list to some of its CA's certificates.
    fn scope(&self) -> Option<&[u8]> {
        (self.fields.crl_extensions.iter().flatten())
            .find(|it| it.extn_id == ID_CE_ISSUING_DISTRIBUTION_POINT)
            .map(|it| it.extn_value.as_bytes())
    }

    /// Orders the lists of one CA: by the length and the bytes of the CRL number, then by date.
    fn version(&self) -> (usize, &[u8], SystemTime) {
        let number = (self.fields.crl_extensions.iter().flatten())
            .find(|it| it.extn_id == ID_CE_CRL_NUMBER)
            .and_then(|it| UintRef::from_der(it.extn_value.as_bytes()).ok())
            .map_or(&[][..], |it| it.as_bytes());
        (
            number.len(),
            number,
            self.fields.this_update.to_system_time(),
        )
    }
}

/// The signed fields of a list. Version 1 omits the version field, which `x509-cert` requires.
fn parse_list(encoded: &[u8]) -> der::Result<TbsCertList> {
    let mut reader = SliceReader::new(AnyRef::from_der(encoded)?.value())?;
    let fields = AnyRef::decode(&mut reader)?;
    if Tag::peek(&SliceReader::new(fields.value())?)? == Tag::Integer {
        return fields.decode_as();
    }
    let with_version = [&x509_cert::Version::V1.to_der()?[..], fields.value()].concat();
    AnyRef::new(Tag::Sequence, &with_version)?.decode_as()
}

#[cfg(test)]
mod tests;
