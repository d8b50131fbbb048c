//! The local certificate authority. All keys are ECDSA P-256, which every TLS library supports.
//!
//! The certificates have the key identifiers and key usages of RFC 5280, which OpenSSL's strict
//! verification requires.

use std::fmt::Display;
use std::net::IpAddr;
use std::time::Duration;

use highwater_client::login::{provider, random_bytes};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DistinguishedName,
    DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose,
    SerialNumber, date_time_ymd,
};
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use x509_cert::der::Decode;
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::{Certificate, TbsCertificate};

use super::files::{Directory, NewFile};
use super::random_hex;
use crate::command::failure::Failure;

const CA: &str = "ca.pem";
const CA_KEY: &str = "ca-key.pem";
const CA_VALIDITY: Duration = DAY.saturating_mul(3_650);
const DAY: Duration = Duration::from_secs(86_400);

/// The hosts of every broker certificate.
const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// A CA with its private key.
pub(super) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    certificate: CertificateDer<'static>,
    /// The end of the CA's validity, since the Unix epoch.
    expiry: Duration,
}

/// The holder of a certificate: a broker if it has hosts, otherwise a client.
pub(super) struct Subject {
    name: String,
    hosts: Vec<String>,
    key: KeyPair,
}

/// A signed certificate.
pub(super) struct Issued {
    pub(super) pem: String,
    /// The end of its validity, in ms since the Unix epoch.
    pub(super) expiry_ms: i64,
}

impl Authority {
    /// Creates a CA, and the files of its certificate, its key and an empty revocation list.
    pub(super) fn generate() -> Result<(Self, [NewFile; 3]), Failure> {
        let key = KeyPair::generate().map_err(failed)?;
        let expiry = now() + CA_VALIDITY;
        // A unique name, so that a trust store can hold an old and a new CA during a rotation.
        let params = ca_params(&format!("Highwater CA {}", random_hex::<4>()), expiry)?;
        let certificate = params.self_signed(&key).map_err(failed)?;
        let revocations = CertificateRevocationListParams {
            this_update: params.not_before,
            next_update: params.not_after,
            crl_number: SerialNumber::from(0_u64),
            issuing_distribution_point: None,
            revoked_certs: Vec::new(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let issuer = Issuer::new(params, key);
        let revocations = revocations.signed_by(&issuer).and_then(|list| list.pem());
        let files = [
            NewFile::public(
                CA,
                "the CA's certificate, for every client",
                certificate.pem(),
            ),
            NewFile::secret(
                CA_KEY,
                "the CA's key; brokers do not need it",
                issuer.key().serialize_pem(),
            ),
            NewFile::public(
                "crl.pem",
                "the revoked certificates, none so far",
                revocations.map_err(failed)?,
            ),
        ];
        let authority = Self {
            issuer,
            certificate: certificate.der().clone(),
            expiry,
        };
        Ok((authority, files))
    }

    /// Reads the CA that [`Authority::generate`] created: the first certificate of its file.
    pub(super) fn load(dir: &Directory) -> Result<Self, Failure> {
        let (certificate, fields) = read_certificate(dir, CA)?;
        let subject = fields.subject().to_string();
        let expiry = fields.validity().not_after.to_unix_duration();
        let params = ca_params(subject.trim_start_matches("CN="), expiry)?;
        Ok(Self {
            issuer: Issuer::new(params, read_key(dir, CA_KEY)?),
            certificate,
            expiry,
        })
    }

    /// Issues a certificate that is valid for `days`, or until the CA expires. A broker's is also a
    /// client certificate, for its connections to other brokers.
    pub(super) fn issue(&self, subject: &Subject, days: u16) -> Result<Issued, Failure> {
        let expiry = self.expiry.min(now() + DAY * u32::from(days));
        let mut params = params(&subject.name, &subject.hosts, expiry)?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        if !subject.hosts.is_empty() {
            params.insert_extended_key_usage(ExtendedKeyUsagePurpose::ServerAuth);
        }
        params.insert_extended_key_usage(ExtendedKeyUsagePurpose::ClientAuth);
        let certificate = params
            .signed_by(&subject.key, &self.issuer)
            .map_err(failed)?;
        self.verify(certificate.der()).map_err(|error| {
            Failure::failed(format!(
                "cannot issue a valid certificate: {error}. {CA} and {CA_KEY} must come from the \
                 same `highwater secure init`, and the CA must not have expired."
            ))
        })?;
        Ok(Issued {
            pem: certificate.pem(),
            expiry_ms: expiry.as_secs().cast_signed() * 1_000,
        })
    }

    fn verify(&self, certificate: &CertificateDer<'_>) -> Result<(), rustls::Error> {
        let mut roots = RootCertStore::empty();
        roots.add(self.certificate.clone())?;
        let verifier =
            WebPkiClientVerifier::builder_with_provider(roots.into(), provider()).build();
        let verifier = verifier.expect("there is a root and no revocation list");
        verifier.verify_client_cert(certificate, &[], UnixTime::now())?;
        Ok(())
    }
}

impl Subject {
    /// A client with a new key.
    pub(super) fn generate(name: &str) -> Result<Self, Failure> {
        Ok(Self {
            name: name.to_owned(),
            hosts: Vec::new(),
            key: KeyPair::generate().map_err(failed)?,
        })
    }

    /// Reads the key and the hosts of the existing certificate `name`.
    pub(super) fn load(dir: &Directory, name: &str) -> Result<Self, Failure> {
        let file = format!("{name}.pem");
        let names = read_certificate(dir, &file)?
            .1
            .get_extension::<SubjectAltName>();
        let names = names.map_err(|_| invalid(dir, &file, "a valid certificate"))?;
        let names = names.iter().flat_map(|(_, names)| &names.0);
        Ok(Self {
            name: name.to_owned(),
            hosts: names.filter_map(host).collect(),
            key: read_key(dir, &format!("{name}-key.pem"))?,
        })
    }

    /// Makes it a broker, for loopback and `hosts` in addition to the hosts that it has.
    pub(super) fn add_hosts(&mut self, hosts: &[String]) {
        for host in LOOPBACK.into_iter().chain(hosts.iter().map(String::as_str)) {
            if !self.hosts.iter().any(|known| known == host) {
                self.hosts.push(host.to_owned());
            }
        }
    }

    pub(super) fn hosts(&self) -> &[String] {
        &self.hosts
    }

    /// The file of `certificate`, and the file of the key.
    pub(super) fn files(&self, certificate: String) -> [NewFile; 2] {
        let (name, key) = (&self.name, self.key.serialize_pem());
        [
            NewFile::public(
                &format!("{name}.pem"),
                "the broker's certificate",
                certificate,
            ),
            NewFile::secret(&format!("{name}-key.pem"), "its key", key),
        ]
    }
}

fn ca_params(name: &str, expiry: Duration) -> Result<CertificateParams, Failure> {
    let mut params = params(name, &[], expiry)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params)
}

fn params(name: &str, hosts: &[String], expiry: Duration) -> Result<CertificateParams, Failure> {
    let mut params = CertificateParams::new(hosts).map_err(failed)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    // The default is derived from the key, which a renewed certificate shares with the old one.
    params.serial_number = Some(SerialNumber::from_slice(&random_bytes::<16>()));
    let epoch = date_time_ymd(1970, 1, 1);
    // Backdated for machines whose clocks are behind.
    params.not_before = epoch + now().saturating_sub(DAY / 24);
    params.not_after = epoch + expiry;
    Ok(params)
}

fn now() -> Duration {
    Duration::from_secs(UnixTime::now().as_secs())
}

fn host(name: &GeneralName) -> Option<String> {
    match name {
        GeneralName::DnsName(name) => Some(name.to_string()),
        GeneralName::IpAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(bytes.as_bytes()).map(IpAddr::from);
            let v6 = <[u8; 16]>::try_from(bytes.as_bytes()).map(IpAddr::from);
            v4.or(v6).ok().map(|address| address.to_string())
        }
        _ => None,
    }
}

fn read_certificate(
    dir: &Directory,
    name: &str,
) -> Result<(CertificateDer<'static>, TbsCertificate), Failure> {
    let der = CertificateDer::from_pem_slice(dir.read(name)?.as_bytes()).ok();
    let parsed = der.as_ref().and_then(|der| Certificate::from_der(der).ok());
    der.zip(parsed.map(|parsed| parsed.tbs_certificate().clone()))
        .ok_or_else(|| invalid(dir, name, "a certificate in PEM format"))
}

fn read_key(dir: &Directory, name: &str) -> Result<KeyPair, Failure> {
    KeyPair::from_pem(&dir.read(name)?)
        .map_err(|_| invalid(dir, name, "an unencrypted PKCS #8 key in PEM format"))
}

fn invalid(dir: &Directory, name: &str, expected: &str) -> Failure {
    Failure::failed(format!(
        "{} is not {expected}. Restore the file that `highwater secure` wrote.",
        dir.path(name)
    ))
}

fn failed(error: impl Display) -> Failure {
    Failure::failed(format!("cannot create a certificate: {error}"))
}
