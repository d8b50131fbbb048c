//! Loading and reloading of revocation lists.

use std::fs;
use std::sync::Arc;
use std::time::SystemTime;

use highwater_metadata::settings::{ClientAuth, TlsSettings};
use rcgen::{
    BasicConstraints, Certificate, CertificateParams, CertificateRevocationListParams, DnType,
    IsCa, Issuer, KeyIdMethod, KeyPair, RevokedCertParams, date_time_ymd,
};
use tempfile::TempDir;

use crate::tls::revocation::chain_ids;
use crate::tls::{Reload, TlsContext};

/// A year in which no test runs.
const FUTURE: i32 = 2999;

/// A certificate with its key. It is a CA unless its name is `client`.
struct Holder {
    certificate: Certificate,
    issuer: Issuer<'static, KeyPair>,
}

impl Holder {
    fn new(name: &str, serial: u64, parent: Option<&Self>) -> Self {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.serial_number = Some(serial.into());
        if name != "client" {
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        }
        let certificate = match parent {
            Some(parent) => params.signed_by(&key, &parent.issuer),
            None => params.self_signed(&key),
        };
        Self {
            certificate: certificate.unwrap(),
            issuer: Issuer::new(params, key),
        }
    }

    fn list(&self, number: u64, end_year: i32, serials: &[u64]) -> String {
        self.scoped_list(None, number, end_year, serials)
    }

    fn scoped_list(
        &self,
        uri: Option<&str>,
        number: u64,
        end_year: i32,
        serials: &[u64],
    ) -> String {
        let entry = |serial: &u64| RevokedCertParams {
            serial_number: (*serial).into(),
            revocation_time: date_time_ymd(2019, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let params = CertificateRevocationListParams {
            this_update: date_time_ymd(2019, 1, 1),
            next_update: date_time_ymd(end_year, 1, 1),
            crl_number: number.into(),
            issuing_distribution_point: uri.map(|it| rcgen::CrlIssuingDistributionPoint {
                distribution_point: rcgen::CrlDistributionPoint {
                    uris: vec![it.to_owned()],
                },
                scope: None,
            }),
            revoked_certs: serials.iter().map(entry).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        params.signed_by(&self.issuer).unwrap().pem().unwrap()
    }
}

fn write_files(dir: &TempDir, trusted: &[&Holder], lists: &str) -> TlsSettings {
    let write = |name, content: &str| {
        let path = dir.path().join(name);
        fs::write(&path, content).unwrap();
        path.display().to_string()
    };
    let truststore: String = trusted.iter().map(|it| it.certificate.pem()).collect();
    TlsSettings {
        keystore: write("keystore", &trusted[0].certificate.pem()),
        key: Some(write("key", &trusted[0].issuer.key().serialize_pem())),
        truststore: Some(write("truststore", &truststore)),
        crl: Some(write("crl", lists)),
        client_auth: ClientAuth::Required,
        principal_mapping: "DEFAULT".parse().unwrap(),
        record_bytes_max: None,
        openssl: None,
    }
}

fn load(trusted: &[&Holder], lists: &str) -> (TempDir, Arc<TlsContext>) {
    let dir = tempfile::tempdir().unwrap();
    let context = TlsContext::load(&write_files(&dir, trusted, lists)).unwrap();
    (dir, context)
}

fn is_revoked(context: &TlsContext, chain: &[&Holder]) -> bool {
    let parse =
        |it: &&Holder| highwater_truststore::Certificate::parse(it.certificate.der()).unwrap();
    context.lists(&chain_ids(&Vec::from_iter(chain.iter().map(parse))))
}

#[test]
fn only_a_current_list_of_the_same_ca_replaces_a_list() {
    let [root, forger, second, unknown] =
        ["root", "root", "second", "unknown"].map(|it| Holder::new(it, 1, None));
    let client = Holder::new("client", 2, Some(&root));
    let (dir, context) = load(&[&root, &second], &root.list(256, FUTURE, &[2]));
    let with_certificate = |it: &Holder| it.list(257, FUTURE, &[]) + &it.certificate.pem();
    for (lists, why) in [
        (unknown.list(257, 2020, &[]), "is not a CA of"),
        (with_certificate(&unknown), "is not a CA of"),
        (with_certificate(&client), "is not a CA of"),
        (with_certificate(&forger), "no valid signature"),
        (root.list(257, 2020, &[]), "has expired"),
        (root.list(255, FUTURE, &[]), "missing or older"),
        (
            root.scoped_list(Some("http://a"), 257, FUTURE, &[]),
            "another scope",
        ),
        (second.list(257, FUTURE, &[]), "missing or older"),
    ] {
        write_files(&dir, &[&root, &second], &lists);
        let error = context.reload(Reload::Always).expect_err(why).to_string();
        assert!(error.contains(why), "{why}: {error}");
        assert!(is_revoked(&context, &[&client]), "{why}");
    }
    write_files(&dir, &[&root], &root.list(257, FUTURE, &[]));
    assert_eq!(context.reload(Reload::Always), Ok(true));
    assert!(!is_revoked(&context, &[&client]));
}

#[test]
fn a_list_is_removed_together_with_its_ca() {
    let [old, new] = ["old", "new"].map(|it| Holder::new(it, 1, None));
    let (dir, context) = load(&[&old, &new], &old.list(5, FUTURE, &[2]));
    write_files(&dir, &[&new], &new.list(0, FUTURE, &[]));
    assert_eq!(context.reload(Reload::Always), Ok(true));
}

#[test]
fn an_expired_list_still_applies_and_prevents_neither_a_start_nor_a_reload() {
    let root = Holder::new("root", 1, None);
    let (_dir, context) = load(&[&root], &root.list(1, 2020, &[2]));
    assert_eq!(context.reload(Reload::Always), Ok(true));
    assert!(context.has_expired_crl(SystemTime::now()));
    assert!(is_revoked(
        &context,
        &[&Holder::new("client", 2, Some(&root))]
    ));
}

#[test]
fn revocation_covers_the_whole_chain_also_if_the_peer_omits_it() {
    let root = Holder::new("root", 1, None);
    let upper = Holder::new("upper", 2, Some(&root));
    let lower = Holder::new("lower", 3, Some(&upper));
    let client = Holder::new("client", 4, Some(&lower));
    let intermediates = lower.certificate.pem() + &upper.certificate.pem();
    for (lists, expected) in [
        (root.list(1, FUTURE, &[3, 4]), false),
        (root.list(1, FUTURE, &[2]), true),
        (upper.list(1, FUTURE, &[3]) + &intermediates, true),
        (lower.list(1, FUTURE, &[4]) + &intermediates, true),
    ] {
        let (_dir, context) = load(&[&root], &lists);
        assert_eq!(is_revoked(&context, &[&client, &lower, &upper]), expected);
        let (_dir, context) = load(&[&root, &upper, &lower], &lists);
        assert_eq!(is_revoked(&context, &[&client]), expected);
    }
}
