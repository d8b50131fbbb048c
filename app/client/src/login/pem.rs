//! Certificates and private keys in PEM format, from a file or from the value of a property.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use highwater_types::Secret;

use super::{LoginError, reason, shell_word};

/// The first bytes of a JKS and of a JCEKS file.
const JAVA_MAGIC: [[u8; 4]; 2] = [[0xfe, 0xed, 0xfe, 0xed], [0xce; 4]];

/// The most base64 characters in one line. Source: RFC 7468, section 2.
const LINE_LEN: usize = 64;

/// Where PEM text is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Pem {
    /// In this file. CAs may also be in a directory.
    File(PathBuf),
    /// In a client configuration file.
    Property {
        /// That file.
        path: PathBuf,
        /// The property's key.
        key: String,
        /// The property's value, whose line breaks may have become spaces.
        text: Secret,
    },
}

/// What a [`Pem`] is read for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Ca,
    Certificate,
    Key,
}

impl Pem {
    /// The certificates, or for [`Role::Key`] the first private key, as regular PEM text. Other
    /// sections are left out, so a key never ends up among the certificates of its file.
    pub(super) fn read(&self, role: Role) -> Result<String, LoginError> {
        let bytes = match self {
            Self::File(path) if role == Role::Ca && path.is_dir() => {
                read_hashed(path).map_err(|error| self.error(role, reason(&error)))?
            }
            Self::File(path) => {
                read_file(path).map_err(|error| self.error(role, reason(&error)))?
            }
            Self::Property { text, .. } => text.expose().as_bytes().to_vec(),
        };
        let text = String::from_utf8_lossy(&bytes);
        let incomplete = || self.error(role, "a PEM section has no END line");
        let sections = sections(&text).ok_or_else(incomplete)?;
        if sections.is_empty()
            && let Some(why) = self.conversion(&bytes, role)
        {
            return Err(self.error(role, why));
        }
        if role != Role::Key {
            let certificates = sections.iter().filter(|(label, _)| *label == "CERTIFICATE");
            let found: String = certificates
                .map(|(label, body)| format_section(label, body))
                .collect();
            let missing = || self.error(role, "expected certificates in PEM format");
            return Some(found)
                .filter(|found| !found.is_empty())
                .ok_or_else(missing);
        }
        match sections
            .iter()
            .find(|(label, _)| label.ends_with("PRIVATE KEY"))
        {
            Some((label, body))
                if label.starts_with("ENCRYPTED") || body.contains("4,ENCRYPTED") =>
            {
                let why = format!(
                    "the key is encrypted, and ssl.key.password is not supported. Decrypt it with \
                     `openssl pkey -in {} -out key.pem`, and set ssl.key.location=key.pem or pass \
                     --cert-key key.pem",
                    self.file_word()
                );
                Err(self.error(role, why))
            }
            Some((label, body)) => Ok(format_section(label, body)),
            None => Err(self.error(
                role,
                "expected an unencrypted private key in PEM format. Pass one with --cert-key FILE",
            )),
        }
    }

    /// The file's path, or the property's key.
    pub(super) fn name(&self) -> String {
        match self {
            Self::File(path) => path.display().to_string(),
            Self::Property { key, .. } => key.clone(),
        }
    }

    pub(super) fn error(&self, role: Role, why: impl Into<String>) -> LoginError {
        let (path, why) = match self {
            Self::File(path) => (path.clone(), why.into()),
            Self::Property { path, key, .. } => (path.clone(), format!("{key}: {}", why.into())),
        };
        let role = match role {
            Role::Ca => "the CA certificate",
            Role::Certificate => "the client certificate",
            Role::Key => "the key of the client certificate",
        };
        LoginError::File { path, role, why }
    }

    /// The commands that convert `bytes` to PEM, if they are a JKS or PKCS #12 store.
    fn conversion(&self, bytes: &[u8], role: Role) -> Option<String> {
        let is_java = JAVA_MAGIC.iter().any(|magic| bytes.starts_with(magic));
        // A DER encoding starts with the tag of SEQUENCE, and here with a long length.
        if !is_java && !matches!(bytes, [0x30, 0x80..=0x84, ..]) {
            return None;
        }
        let file = self.file_word();
        let (format, commands) = match (is_java, role) {
            (true, Role::Ca) => (
                "JKS",
                format!("`keytool -list -rfc -keystore {file} > ca.pem`"),
            ),
            (false, Role::Ca) => (
                "PKCS #12 or DER",
                format!("`openssl pkcs12 -in {file} -nokeys -out ca.pem`"),
            ),
            (true, _) => (
                "JKS",
                format!(
                    "`keytool -importkeystore -srckeystore {file} -destkeystore client.p12 \
                     -deststoretype PKCS12` and `openssl pkcs12 -in client.p12 -nodes -out \
                     client.pem`"
                ),
            ),
            (false, _) => (
                "PKCS #12 or DER",
                format!("`openssl pkcs12 -in {file} -nodes -out client.pem`"),
            ),
        };
        let settings = match role {
            Role::Ca => "ssl.truststore.type=PEM and ssl.truststore.location=ca.pem",
            _ => "ssl.keystore.type=PEM and ssl.keystore.location=client.pem",
        };
        Some(format!(
            "it is {format}, not PEM. Convert it with {commands}, and set {settings}"
        ))
    }

    fn file_word(&self) -> String {
        match self {
            Self::File(path) => shell_word(&path.to_string_lossy()),
            Self::Property { .. } => "FILE".to_owned(),
        }
    }
}

fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    fs::read(path).map(highwater_text::without_mark)
}

/// The files of `directory` that OpenSSL would use, which have names such as `9d66eef0.0`.
fn read_hashed(directory: &Path) -> io::Result<Vec<u8>> {
    let mut contents = BTreeSet::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let is_hashed = name.split_once('.').is_some_and(|(hash, number)| {
            hash.len() == 8
                && u32::from_str_radix(hash, 16).is_ok()
                && number.parse::<u32>().is_ok()
        });
        // A link may outlive its certificate.
        if is_hashed && path.exists() {
            contents.insert(read_file(&path)?);
        }
    }
    if contents.is_empty() {
        let why = "the directory has no certificate under its hash; run `openssl rehash` on it";
        return Err(io::Error::other(why));
    }
    Ok(Vec::from_iter(contents).join(&b'\n'))
}

/// The label and the body of each section; `None` if one is incomplete.
fn sections(text: &str) -> Option<Vec<(&str, &str)>> {
    let sections = text.split("-----BEGIN ").skip(1).map(|section| {
        let (label, rest) = section.split_once("-----")?;
        Some((label, rest.split_once("-----END ")?.0))
    });
    sections.collect()
}

fn format_section(label: &str, body: &str) -> String {
    let letters = Vec::from_iter(body.chars().filter(|letter| !letter.is_whitespace()));
    let lines = Vec::from_iter(letters.chunks(LINE_LEN).map(String::from_iter));
    format!(
        "-----BEGIN {label}-----\n{}\n-----END {label}-----\n",
        lines.join("\n")
    )
}
