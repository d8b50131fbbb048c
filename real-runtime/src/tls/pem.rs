//! Reads certificates and private keys from PEM files.

use std::fs::File;
use std::io::Read;

use highwater_truststore::Truststore;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use thiserror::Error;

/// Maximum size of a file; a system's bundle of CAs has about 200 KiB.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// The first bytes of a JKS and of a JCEKS file.
const JAVA_MAGIC: [[u8; 4]; 2] = [[0xfe, 0xed, 0xfe, 0xed], [0xce; 4]];

const MALFORMED: &str = "it is not valid PEM; check that it is complete";

/// A keystore, key or truststore that cannot be used. The operator must replace the file.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("cannot use {path} ({setting}): {why}")]
pub struct TlsFileError {
    setting: &'static str,
    path: String,
    why: String,
}

/// The content of a file that a setting names. It may hold a key, so it has no `Debug`.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct PemFile {
    setting: &'static str,
    path: String,
    content: Vec<u8>,
}

/// The files with a certificate chain and its private key, which may be the same file.
#[derive(Clone, Copy)]
pub(super) struct Identity<'a> {
    pub(super) chain: &'a PemFile,
    pub(super) key: &'a PemFile,
}

impl TlsFileError {
    /// The `value` of a setting that names no file cannot be used.
    #[cfg(feature = "openssl")]
    pub(super) fn of_value(setting: &'static str, value: &str, why: String) -> Self {
        let path = value.to_owned();
        Self { setting, path, why }
    }
}

/// Adds the certificates in the file at `path`, which `setting` names, to `base`.
pub fn read_truststore(
    setting: &'static str,
    path: &str,
    base: Truststore,
) -> Result<Truststore, TlsFileError> {
    PemFile::read(setting, path)?.add_to(base)
}

/// Adds the certificates in `text`, which is from `setting`, to `base`.
pub fn parse_truststore(
    setting: &'static str,
    text: &str,
    base: Truststore,
) -> Result<Truststore, TlsFileError> {
    PemFile::of_text(setting, "the CA certificates", text).add_to(base)
}

impl PemFile {
    /// PEM text that is not in a file. Errors call it `name`.
    pub(super) fn of_text(setting: &'static str, name: &str, text: &str) -> Self {
        Self {
            setting,
            path: name.to_owned(),
            content: text.as_bytes().to_vec(),
        }
    }

    pub(super) fn read(setting: &'static str, path: &str) -> Result<Self, TlsFileError> {
        let mut file = Self {
            setting,
            path: path.to_owned(),
            content: Vec::new(),
        };
        let read = File::open(path)
            .and_then(|open| open.take(FILE_BYTES_MAX + 1).read_to_end(&mut file.content));
        match read {
            Err(error) => Err(file.error(format!(
                "{error}; check the path, and that the broker's user may read it"
            ))),
            Ok(len) if len as u64 > FILE_BYTES_MAX => Err(file.error("it is larger than 4 MiB")),
            Ok(_) => Ok(Self {
                content: highwater_text::without_mark(file.content),
                ..file
            }),
        }
    }

    /// The certificates, in the file's order; at least one.
    pub(super) fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, TlsFileError> {
        self.reject_binary()?;
        let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&self.content).collect();
        match all {
            Ok(all) if all.is_empty() => Err(self.error("it has no BEGIN CERTIFICATE section")),
            Ok(all) => Ok(all),
            // The parser's message may quote the file.
            Err(_) => Err(self.encrypted().unwrap_or_else(|| self.error(MALFORMED))),
        }
    }

    /// Adds the certificates to `base`.
    pub(super) fn add_to(&self, base: Truststore) -> Result<Truststore, TlsFileError> {
        let added = base.with(&self.certificates()?);
        added.map_err(|error| self.error(error.to_string()))
    }

    /// The certificate revocation lists; at least one.
    pub(super) fn revocation_lists(
        &self,
    ) -> Result<Vec<CertificateRevocationListDer<'static>>, TlsFileError> {
        let all: Result<Vec<_>, _> =
            CertificateRevocationListDer::pem_slice_iter(&self.content).collect();
        match all {
            Ok(all) if all.is_empty() => Err(self.error(
                "it has no BEGIN X509 CRL section; convert a DER file with `openssl crl -inform \
                 der -in FILE`",
            )),
            all => all.map_err(|_| self.error(MALFORMED)),
        }
    }

    /// The first private key.
    pub(super) fn private_key(&self) -> Result<PrivateKeyDer<'static>, TlsFileError> {
        self.reject_binary()?;
        PrivateKeyDer::from_pem_slice(&self.content).map_err(|error| {
            self.encrypted().unwrap_or_else(|| match error {
                pem::Error::NoItemsFound => self.error(
                    "it has no private key; append the key to the keystore, or name its file in \
                     ssl.key.location",
                ),
                _ => self.error(MALFORMED),
            })
        })
    }

    pub(super) fn error(&self, why: impl Into<String>) -> TlsFileError {
        TlsFileError {
            setting: self.setting,
            path: self.path.clone(),
            why: why.into(),
        }
    }

    fn encrypted(&self) -> Option<TlsFileError> {
        let is_encrypted = self.contains("BEGIN ENCRYPTED") || self.contains("4,ENCRYPTED");
        is_encrypted.then(|| {
            self.error(
                "its private key is encrypted; decrypt it with `openssl pkey -in FILE`, and protect \
                 the result by file permissions",
            )
        })
    }

    fn reject_binary(&self) -> Result<(), TlsFileError> {
        if JAVA_MAGIC.iter().any(|it| self.content.starts_with(it)) {
            return Err(self.error(
                "it is a Java keystore, not PEM; convert it with `keytool -importkeystore \
                 -srckeystore FILE -destkeystore out.p12 -deststoretype PKCS12` and `openssl \
                 pkcs12 -in out.p12 -nodes`",
            ));
        }
        // A DER encoding starts with the tag of SEQUENCE.
        if self.content.starts_with(&[0x30]) && !self.contains("-----BEGIN") {
            return Err(self.error(
                "it is PKCS #12 or DER, not PEM; convert it with `openssl pkcs12 -in FILE -nodes` \
                 or `openssl x509 -inform der -in FILE`",
            ));
        }
        Ok(())
    }

    fn contains(&self, text: &str) -> bool {
        let mut windows = self.content.windows(text.len());
        windows.any(|window| window == text.as_bytes())
    }
}
