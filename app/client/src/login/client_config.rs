//! The client configuration file: the properties of Kafka's Java clients, or those of librdkafka.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use highwater_sasl::Mechanism;
use highwater_types::{LinkLogin, LinkSasl, LinkTls, Secret};

use super::pem::{Pem, Role};
use super::{LoginError, Tls, jaas, reason};
use crate::properties::{self, Entry};

/// Keys whose value is read as librdkafka reads it, without escapes and continuation lines. Java
/// has none of them, except for the passwords of stores, which are not used.
const VERBATIM: [&str; 9] = [
    "sasl.username",
    "sasl.password",
    "sasl.oauthbearer.client.secret",
    "ssl.ca.location",
    "ssl.certificate.location",
    "ssl.key.location",
    "ssl.key.password",
    "ssl.keystore.password",
    "ssl.truststore.password",
];

/// Ignoring these would allow a connection that the file forbids.
const UNSUPPORTED_TLS: [&str; 6] = [
    "ssl.cipher.suites",
    "ssl.crl.location",
    "ssl.curves.list",
    "ssl.sigalgs.list",
    "ssl.engine.factory.class",
    "ssl.engine.location",
];

/// The connection settings of a client configuration file. Other properties are ignored, so that
/// the file can be shared with applications.
#[derive(Default)]
pub struct ClientConfig {
    /// `bootstrap.servers`.
    pub bootstrap: Option<String>,
    /// Whether `security.protocol` is SSL or SASL_SSL. If not, `ssl.*` is ignored.
    pub uses_tls: bool,
    /// Whether `security.protocol` is SASL_PLAINTEXT or SASL_SSL. If not, `sasl.*` is ignored.
    pub uses_sasl: bool,
    /// The trusted CAs.
    pub ca: Option<Pem>,
    /// The client's certificate chain.
    pub certificate: Option<Pem>,
    /// Its private key, unless that is in `certificate`.
    pub key: Option<Pem>,
    /// Whether `ssl.endpoint.identification.algorithm` is empty or `none`. It has no effect with the
    /// system's CAs, which sign for anyone.
    pub accepts_any_host: bool,
    /// `sasl.mechanism`.
    pub mechanism: Option<String>,
    /// `sasl.username`, or that in `sasl.jaas.config`.
    pub user: Option<String>,
    /// `sasl.password`, or that in `sasl.jaas.config`.
    pub password: Option<Secret>,
    path: PathBuf,
    /// Whether the file has security settings, but no `security.protocol` to enable them.
    lacks_protocol: bool,
}

/// The last entry of each key.
struct Entries(BTreeMap<String, Entry>);

impl ClientConfig {
    /// Reads `path`. As in Kafka's clients, relative paths in it start at the working directory.
    ///
    /// # Errors
    /// [`LoginError::File`], with the number of an invalid line.
    pub fn read(path: &Path) -> Result<Self, LoginError> {
        let bytes = fs::read(path).map_err(|error| reason(&error));
        let config = bytes.and_then(|bytes| Self::parse(path, &properties::decode(bytes)));
        config.map_err(|why| unusable(path, why))
    }

    /// The settings for a link, with the contents of the files that they name.
    ///
    /// # Errors
    /// [`LoginError::File`] if a setting is missing, or a certificate or key cannot be used.
    pub fn link_login(&self) -> Result<LinkLogin, LoginError> {
        if self.lacks_protocol {
            return Err(unusable(
                &self.path,
                "it has security settings, but no security.protocol, so the link would use neither \
                 TLS nor a login. Set security.protocol, and remove any prefix of MirrorMaker, such \
                 as `source.`, from the keys",
            ));
        }
        let sasl = self.uses_sasl.then(|| self.link_sasl()).transpose();
        Ok(LinkLogin {
            tls: self.uses_tls.then(|| self.link_tls()).transpose()?,
            sasl: sasl.map_err(|why| unusable(&self.path, why))?,
        })
    }

    /// The client's certificate chain and its key.
    #[must_use]
    pub fn identity(&self) -> Option<(&Pem, &Pem)> {
        let certificate = self.certificate.as_ref()?;
        Some((certificate, self.key.as_ref().unwrap_or(certificate)))
    }

    fn link_tls(&self) -> Result<LinkTls, LoginError> {
        let identity = self.identity();
        Tls::check(self.ca.as_ref(), identity)?;
        Ok(LinkTls {
            ca: self.ca.as_ref().map(|ca| ca.read(Role::Ca)).transpose()?,
            certificate: identity
                .map(|(chain, _)| chain.read(Role::Certificate))
                .transpose()?,
            key: identity
                .map(|(_, key)| key.read(Role::Key).map(Secret::new))
                .transpose()?,
            verifies_host_name: !self.accepts_any_host || self.ca.is_none(),
        })
    }

    fn link_sasl(&self) -> Result<LinkSasl, &'static str> {
        let name = self.mechanism.as_deref().unwrap_or("SCRAM-SHA-256");
        let mechanism = Mechanism::from_name(&name.to_ascii_uppercase())
            .filter(|mechanism| *mechanism != Mechanism::OAuthBearer)
            .ok_or("the sasl.mechanism of a link must be PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512")?;
        let (user, password) = self.user.clone().zip(self.password.clone()).ok_or(
            "it has no user name or no password. Set sasl.jaas.config, or sasl.username and \
             sasl.password",
        )?;
        Ok(LinkSasl {
            mechanism: mechanism.name().to_owned(),
            user,
            password,
        })
    }

    /// No error quotes a value, which may be a password.
    fn parse(path: &Path, text: &str) -> Result<Self, String> {
        let entries = Entries::parse(text)?;
        let mut config = Self {
            path: path.to_owned(),
            ..Self::default()
        };
        config.bootstrap = entries.value(&["bootstrap.servers", "metadata.broker.list"])?;
        let Some(protocol) = entries.get(&["security.protocol"])? else {
            let is_security = |word| matches!(word, "ssl" | "sasl" | "security");
            config.lacks_protocol = entries.0.keys().any(|key| key.split('.').any(is_security));
            return Ok(config);
        };
        (config.uses_sasl, config.uses_tls) = match protocol.value.to_ascii_uppercase().as_str() {
            "PLAINTEXT" => (false, false),
            "SSL" => (false, true),
            "SASL_PLAINTEXT" => (true, false),
            "SASL_SSL" => (true, true),
            _ => {
                return Err(invalid(
                    protocol,
                    "must be PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL",
                ));
            }
        };
        if config.uses_tls {
            config.set_tls(&entries)?;
        }
        if config.uses_sasl {
            config.set_sasl(&entries)?;
        }
        Ok(config)
    }

    /// The type of a store is not read: its content shows it.
    fn set_tls(&mut self, entries: &Entries) -> Result<(), String> {
        if let Some(entry) = entries.get(&UNSUPPORTED_TLS)? {
            return Err(invalid(
                entry,
                "is not supported. Remove it to connect without it",
            ));
        }
        if let Some(entry) = entries.get(&["ssl.enabled.protocols"])?
            && !entry.value.contains("TLSv1.2")
        {
            return Err(invalid(
                entry,
                "must allow TLSv1.2. TLS 1.3 is used if the broker has it",
            ));
        }
        let pem = |entry: &Entry| {
            if entry.key.ends_with(".location") {
                return Pem::File(entry.value.as_str().into());
            }
            let (path, key) = (self.path.clone(), entry.key.clone());
            Pem::Property {
                path,
                key,
                text: entry.value.as_str().into(),
            }
        };
        let ca = entries.get(&[
            "ssl.ca.location",
            "ssl.ca.pem",
            "ssl.truststore.location",
            "ssl.truststore.certificates",
        ])?;
        let certificate = entries.get(&[
            "ssl.certificate.location",
            "ssl.certificate.pem",
            "ssl.keystore.location",
            "ssl.keystore.certificate.chain",
        ])?;
        let key = entries.get(&["ssl.key.location", "ssl.key.pem", "ssl.keystore.key"])?;
        if let (None, Some(key)) = (certificate, key) {
            return Err(invalid(key, "is set without a certificate"));
        }
        // `probe` is librdkafka's name for the system's root certificates.
        let ca = ca.filter(|entry| entry.value != "probe");
        (self.ca, self.certificate, self.key) = (ca.map(pem), certificate.map(pem), key.map(pem));
        if let Some(entry) = entries.0.get("ssl.endpoint.identification.algorithm") {
            self.accepts_any_host = match entry.value.to_ascii_lowercase().as_str() {
                "https" => false,
                "" | "none" => true,
                _ => return Err(invalid(entry, "must be https, none or empty")),
            };
        }
        Ok(())
    }

    fn set_sasl(&mut self, entries: &Entries) -> Result<(), String> {
        self.mechanism = entries.value(&["sasl.mechanism", "sasl.mechanisms"])?;
        self.user = entries.value(&["sasl.username"])?;
        self.password = entries.value(&["sasl.password"])?.map(Secret::new);
        let Some(entry) = entries.get(&["sasl.jaas.config"])? else {
            return Ok(());
        };
        let jaas = jaas::parse(&entry.value)
            .map_err(|why| invalid(entry, &format!("is invalid: {why}")))?;
        if self.user.is_some() && self.user != jaas.user
            || self.password.is_some() && self.password != jaas.password
        {
            return Err(invalid(entry, "contradicts sasl.username or sasl.password"));
        }
        (self.user, self.password) = (jaas.user, jaas.password);
        if jaas.is_plain {
            self.mechanism.get_or_insert_with(|| "PLAIN".to_owned());
        }
        Ok(())
    }
}

impl Entries {
    fn parse(text: &str) -> Result<Self, String> {
        let entries = properties::parse(text, &VERBATIM)
            .map_err(|line| format!("line {line}: \\u needs four hexadecimal digits"))?;
        if let Some(entry) = entries.iter().find(|entry| !entry.has_separator) {
            return Err(format!("line {}: expected KEY=VALUE", entry.line));
        }
        Ok(Self(
            entries
                .into_iter()
                .map(|entry| (entry.key.clone(), entry))
                .collect(),
        ))
    }

    /// The entry with a value among `keys`, which are alternatives.
    fn get(&self, keys: &[&str]) -> Result<Option<&Entry>, String> {
        let present = keys.iter().filter_map(|key| self.0.get(*key));
        let mut present = present.filter(|entry| !entry.value.is_empty());
        let Some(entry) = present.next() else {
            return Ok(None);
        };
        if let Some(other) = present.find(|other| other.value != entry.value) {
            return Err(invalid(
                other,
                &format!("conflicts with {}. Keep one of them", entry.key),
            ));
        }
        if self.0.contains_key("config.providers") && entry.value.contains("${") {
            return Err(invalid(
                entry,
                "needs config.providers, which is not supported",
            ));
        }
        Ok(Some(entry))
    }

    fn value(&self, keys: &[&str]) -> Result<Option<String>, String> {
        Ok(self.get(keys)?.map(|entry| entry.value.clone()))
    }
}

fn invalid(entry: &Entry, why: &str) -> String {
    format!("line {}: {} {why}", entry.line, entry.key)
}

fn unusable(path: &Path, why: impl Into<String>) -> LoginError {
    LoginError::File {
        path: path.to_owned(),
        role: "the client configuration",
        why: why.into(),
    }
}

#[cfg(test)]
mod tests;
