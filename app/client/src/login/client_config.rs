//! The client configuration file: librdkafka's properties, as `kcat -F` reads them.

use std::fs;
use std::path::{Path, PathBuf};

use highwater_types::Secret;

use super::{LoginError, reason};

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
    /// `ssl.ca.location`.
    pub ca: Option<PathBuf>,
    /// `ssl.certificate.location`.
    pub certificate: Option<PathBuf>,
    /// `ssl.key.location`.
    pub key: Option<PathBuf>,
    /// `sasl.mechanism`.
    pub mechanism: Option<String>,
    /// `sasl.username`.
    pub user: Option<String>,
    /// `sasl.password`.
    pub password: Option<Secret>,
}

impl ClientConfig {
    /// Reads `path`. As in librdkafka, relative paths in it start at the working directory.
    ///
    /// # Errors
    /// [`LoginError::File`], with the number of an invalid line.
    pub fn read(path: &Path) -> Result<Self, LoginError> {
        let text = fs::read_to_string(path).map_err(|error| reason(&error));
        let config = text.and_then(|text| Self::parse(&text));
        config.map_err(|why| LoginError::File {
            path: path.to_owned(),
            role: "the client configuration",
            why,
        })
    }

    fn parse(text: &str) -> Result<Self, String> {
        let mut config = Self::default();
        for (line, number) in text.lines().map(str::trim).zip(1..) {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            // The message does not quote the line, which may hold a password.
            let property = line.split_once('=').ok_or("expected KEY=VALUE".to_owned());
            property
                .and_then(|(key, value)| config.set(key.trim_end(), value.trim_start()))
                .map_err(|why| format!("line {number}: {why}"))?;
        }
        if !config.uses_tls {
            (config.ca, config.certificate, config.key) = (None, None, None);
        }
        if !config.uses_sasl {
            (config.mechanism, config.user, config.password) = (None, None, None);
        }
        Ok(config)
    }

    fn set(&mut self, key: &str, value: &str) -> Result<(), String> {
        let text = (!value.is_empty()).then(|| value.to_owned());
        match key {
            "bootstrap.servers" | "metadata.broker.list" => self.bootstrap = text,
            "security.protocol" => {
                (self.uses_sasl, self.uses_tls) = match value.to_ascii_uppercase().as_str() {
                    "PLAINTEXT" => (false, false),
                    "SSL" => (false, true),
                    "SASL_PLAINTEXT" => (true, false),
                    "SASL_SSL" => (true, true),
                    _ => {
                        return Err(format!(
                            "{key} must be PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL"
                        ));
                    }
                };
            }
            // `probe` is librdkafka's name for the system's root certificates.
            "ssl.ca.location" => self.ca = text.filter(|it| it != "probe").map(PathBuf::from),
            "ssl.certificate.location" => self.certificate = text.map(PathBuf::from),
            "ssl.key.location" => self.key = text.map(PathBuf::from),
            "sasl.mechanism" | "sasl.mechanisms" => self.mechanism = text,
            "sasl.username" => self.user = text,
            "sasl.password" => self.password = text.map(Secret::new),
            // Ignoring these would connect with other trust or credentials than the file names.
            "sasl.jaas.config"
            | "ssl.truststore.location"
            | "ssl.keystore.location"
            | "ssl.ca.pem"
            | "ssl.certificate.pem"
            | "ssl.key.pem" => {
                return Err(format!(
                    "{key} is not supported. Use librdkafka's sasl.username, sasl.password, \
                     ssl.ca.location, ssl.certificate.location and ssl.key.location"
                ));
            }
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_may_contain_equals_signs_and_other_properties_are_ignored() {
        let text = "# kcat\n\nsecurity.protocol = sasl_ssl\r\nlinger.ms=5\nsasl.password=a=b#c\n";
        let config = ClientConfig::parse(text).expect("it is valid");
        assert!(config.uses_tls && config.uses_sasl);
        assert_eq!(config.password, Some("a=b#c".into()));
    }

    #[test]
    fn credentials_are_unused_unless_the_protocol_has_sasl() {
        let text = "security.protocol=SSL\nsasl.username=a\nssl.ca.location=ca.pem";
        let config = ClientConfig::parse(text).expect("it is valid");
        assert_eq!((config.user, config.ca), (None, Some("ca.pem".into())));
    }

    #[test]
    fn an_error_names_the_line_and_never_its_value() {
        for line in [
            "secret",
            "sasl.jaas.config=secret",
            "security.protocol=secret",
        ] {
            let why = ClientConfig::parse(&format!("a=b\n{line}")).err();
            let why = why.expect("it is invalid");
            assert!(why.starts_with("line 2: "), "{why}");
            assert!(!why.contains("secret"), "{why}");
        }
    }
}
