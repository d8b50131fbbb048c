//! Issues certificates and revocation lists for tests.

use std::sync::atomic::{AtomicU64, Ordering};

use openssl::hash::MessageDigest;
use openssl::pkey::{PKey, Private};
use openssl::x509::X509;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType, IsCa, Issuer,
    KeyIdMethod, KeyPair, RevokedCertParams, date_time_ymd,
};

pub(super) const HOST: &str = "127.0.0.1";

/// A certificate for [`HOST`], with its key.
#[derive(Clone)]
pub(super) struct Holder {
    pub(super) certificate: X509,
    params: CertificateParams,
    key_pem: String,
}

pub(super) fn ca(params: &mut CertificateParams) {
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
}

pub(super) fn leaf(params: &mut CertificateParams) {
    params.is_ca = IsCa::ExplicitNoCa;
}

pub(super) fn expired(params: &mut CertificateParams) {
    params.not_after = date_time_ymd(2020, 1, 1);
}

impl Holder {
    /// Without an `issuer`, the certificate is self-signed.
    pub(super) fn new(
        name: &str,
        issuer: Option<&Self>,
        change: impl FnOnce(&mut CertificateParams),
    ) -> Self {
        let mut params = CertificateParams::new([HOST.to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        change(&mut params);
        Self::sign(params, &KeyPair::generate().unwrap(), issuer)
    }

    /// Another self-signed certificate with the same name and key.
    pub(super) fn renewed(&self, change: impl FnOnce(&mut CertificateParams)) -> Self {
        let mut params = self.params.clone();
        change(&mut params);
        Self::sign(params, &KeyPair::from_pem(&self.key_pem).unwrap(), None)
    }

    /// A certificate of X.509 version 1, which has no extensions.
    pub(super) fn version_1(name: &str, issuer: Option<&Self>) -> Self {
        let mut holder = Self::new(name, issuer, |_| {});
        let (model, mut builder) = (&holder.certificate, X509::builder().unwrap());
        builder.set_serial_number(model.serial_number()).unwrap();
        builder.set_subject_name(model.subject_name()).unwrap();
        builder.set_issuer_name(model.issuer_name()).unwrap();
        builder.set_not_before(model.not_before()).unwrap();
        builder.set_not_after(model.not_after()).unwrap();
        builder.set_pubkey(&holder.key()).unwrap();
        let key = issuer.unwrap_or(&holder).key();
        builder.sign(&key, MessageDigest::sha256()).unwrap();
        holder.certificate = builder.build();
        holder
    }

    pub(super) fn key(&self) -> PKey<Private> {
        PKey::private_key_from_pem(self.key_pem.as_bytes()).unwrap()
    }

    pub(super) fn pem(&self) -> String {
        String::from_utf8(self.certificate.to_pem().unwrap()).unwrap()
    }

    pub(super) fn keystore(&self) -> String {
        self.pem() + &self.key_pem
    }

    pub(super) fn crl(&self, revoked: &[&Self]) -> String {
        let entry = |holder: &&Self| RevokedCertParams {
            serial_number: holder.params.serial_number.clone().unwrap(),
            revocation_time: date_time_ymd(2019, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let params = CertificateRevocationListParams {
            this_update: date_time_ymd(2019, 1, 1),
            next_update: date_time_ymd(2999, 1, 1),
            crl_number: (revoked.len() as u64 + 1).into(),
            issuing_distribution_point: None,
            revoked_certs: revoked.iter().map(entry).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        params.signed_by(&self.issuer()).unwrap().pem().unwrap()
    }

    fn sign(mut params: CertificateParams, key: &KeyPair, issuer: Option<&Self>) -> Self {
        static SERIAL: AtomicU64 = AtomicU64::new(1);
        params.serial_number = Some(SERIAL.fetch_add(1, Ordering::Relaxed).into());
        let certificate = match issuer {
            Some(issuer) => params.signed_by(key, &issuer.issuer()),
            None => params.self_signed(key),
        };
        Self {
            certificate: X509::from_der(certificate.unwrap().der()).unwrap(),
            params,
            key_pem: key.serialize_pem(),
        }
    }

    fn issuer(&self) -> Issuer<'_, KeyPair> {
        Issuer::from_params(&self.params, KeyPair::from_pem(&self.key_pem).unwrap())
    }
}
