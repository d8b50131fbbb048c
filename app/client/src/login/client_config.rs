//! The client configuration file: the properties of Kafka's Java clients, or those of librdkafka.

mod oauth;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use highwater_sasl::Mechanism;
use highwater_truststore::ServerRules;
use highwater_types::{LinkLogin, LinkOAuth, LinkSasl, LinkTls, Secret};

use self::oauth::OAuth;
use super::pem::{Pem, Role};
use super::{LoginError, Tls, jaas, reason};
use crate::properties::{self, Entry};

/// Keys whose value is read as librdkafka reads it, without escapes and continuation lines. Java
/// has none of them, except for the passwords of stores, which are not used.
const VERBATIM: [&str; 10] = [
    "https.ca.location",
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
    /// From `ssl.enabled.protocols` and `ssl.endpoint.identification.algorithm`. The latter has no effect
    /// with the system's CAs, which sign for anyone.
    pub server_rules: ServerRules,
    /// `sasl.mechanism`.
    pub mechanism: Option<String>,
    /// `sasl.username`, or that in `sasl.jaas.config`.
    pub user: Option<String>,
    /// `sasl.password`, or that in `sasl.jaas.config`.
    pub password: Option<Secret>,
    /// Present with the mechanism OAUTHBEARER.
    oauth: Option<OAuth>,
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
        let text = highwater_text::read(path, &properties::COMMENT_MARKS);
        let config =
            (text.map_err(|error| reason(&error))).and_then(|text| Self::parse(path, &text));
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
        let sasl = self.uses_sasl.then(|| match &self.oauth {
            Some(oauth) => self.link_oauth(oauth),
            None => self.link_sasl().map_err(|why| unusable(&self.path, why)),
        });
        Ok(LinkLogin {
            tls: self.uses_tls.then(|| self.link_tls()).transpose()?,
            sasl: sasl.transpose()?,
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
            verifies_host_name: self.server_rules.verifies_host_name || self.ca.is_none(),
            requires_tls_1_3: self.server_rules.requires_tls_1_3,
        })
    }

    fn link_oauth(&self, oauth: &OAuth) -> Result<LinkSasl, LoginError> {
        if oauth.source.url.is_empty() {
            let why = "OAUTHBEARER needs sasl.oauthbearer.token.endpoint.url: https://HOST/PATH for \
                       client credentials, or file:///PATH for a token on each broker";
            return Err(unusable(&self.path, why));
        }
        Tls::check(oauth.ca.as_ref(), None)?;
        Ok(LinkSasl {
            mechanism: LinkSasl::OAUTH.to_owned(),
            user: oauth.client_id.clone(),
            password: oauth.client_secret.clone(),
            oauth: Some(LinkOAuth {
                ca: oauth.ca.as_ref().map(|ca| ca.read(Role::Ca)).transpose()?,
                ..oauth.source.clone()
            }),
        })
    }

    fn link_sasl(&self) -> Result<LinkSasl, &'static str> {
        let name = self.mechanism.as_deref().unwrap_or("SCRAM-SHA-256");
        let mechanism = Mechanism::from_name(&name.to_ascii_uppercase())
            .ok_or("sasl.mechanism must be PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER")?;
        let (user, password) = self.user.clone().zip(self.password.clone()).ok_or(
            "it has no user name or no password. Set sasl.jaas.config, or sasl.username and \
             sasl.password",
        )?;
        Ok(LinkSasl {
            mechanism: mechanism.name().to_owned(),
            user,
            password,
            oauth: None,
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
        if let Some(entry) = entries.get(&["ssl.enabled.protocols"])? {
            let allows = |version| entry.value.to_ascii_lowercase().contains(version);
            if !allows("tlsv1.2") && !allows("tlsv1.3") {
                return Err(invalid(entry, "must allow TLSv1.2 or TLSv1.3"));
            }
            self.server_rules.requires_tls_1_3 = !allows("tlsv1.2");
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
            self.server_rules.verifies_host_name = match entry.value.to_ascii_lowercase().as_str() {
                "https" => true,
                "" | "none" => false,
                _ => return Err(invalid(entry, "must be https, none or empty")),
            };
        }
        Ok(())
    }

    fn set_sasl(&mut self, entries: &Entries) -> Result<(), String> {
        self.mechanism = entries.value(&["sasl.mechanism", "sasl.mechanisms"])?;
        self.user = entries.value(&["sasl.username"])?;
        self.password = entries.value(&["sasl.password"])?.map(Secret::new);
        let module = entries.get(&["sasl.jaas.config"])?;
        let options = module.map(|entry| self.set_module(entry)).transpose()?;
        if (self.mechanism.as_ref()).is_some_and(|name| name.eq_ignore_ascii_case(LinkSasl::OAUTH))
        {
            self.oauth = Some(OAuth::parse(entries, &options.unwrap_or_default())?);
        }
        Ok(())
    }

    /// Applies `sasl.jaas.config`, and returns its options.
    fn set_module(&mut self, entry: &Entry) -> Result<BTreeMap<String, String>, String> {
        let jaas = jaas::parse(&entry.value)
            .map_err(|why| invalid(entry, &format!("is invalid: {why}")))?;
        let user = jaas.options.get("username").cloned();
        let password = jaas.options.get("password").cloned().map(Secret::new);
        if self.user.is_some() && self.user != user
            || self.password.is_some() && self.password != password
        {
            return Err(invalid(entry, "contradicts sasl.username or sasl.password"));
        }
        (self.user, self.password) = (user, password);
        if let Some(mechanism) = jaas.mechanism {
            self.mechanism
                .get_or_insert_with(|| mechanism.name().to_owned());
        }
        Ok(jaas.options)
    }
}

impl Entries {
    fn parse(text: &str) -> Result<Self, String> {
        let entries = properties::parse(text, &VERBATIM)
            .map_err(|line| format!("line {line}: \\u needs four hexadecimal digits"))?;
        // For Java, a line without `=` is a key without a value. A file of only those is of another kind.
        if let Some(entry) = entries.first()
            && entries.iter().all(|entry| !entry.has_separator)
        {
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
