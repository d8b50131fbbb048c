//! The settings files that `highwater secure init` writes for the broker and for clients.

use highwater_client::login::random_bytes;
use highwater_sasl::{Credential, ScramHash};
use serde_json::json;

use super::files::{Directory, NewFile};
use super::random_hex;

const ADMIN: &str = "admin";
const MECHANISM: &str = "SCRAM-SHA-512";
const KAFKA_PORT: u16 = 9092;
const MQTT_PORT: u16 = 8883;
const HTTPS_PORT: u16 = 9640;

/// What the settings files are made from.
pub(super) struct Settings<'a> {
    dir: &'a Directory,
    /// The advertised host of each broker; empty for a broker on loopback.
    hosts: &'a [String],
    /// The admin's password. It needs no escaping.
    password: String,
    /// The value of `sasl.initial.users`, which must be the same on all brokers.
    initial_users: String,
}

impl<'a> Settings<'a> {
    /// Generates the admin's password.
    pub(super) fn generate(dir: &'a Directory, hosts: &'a [String]) -> Self {
        let password = random_hex::<16>();
        let credentials = ScramHash::ALL.map(|hash| {
            let (password, iterations) = (password.as_bytes(), Credential::ITERATIONS_MIN);
            let salt: [u8; Credential::SALT_LEN] = random_bytes();
            let credential = Credential::from_password(hash, password, &salt, iterations);
            let credential = credential.expect("the salt and the iteration count are valid");
            format!("{ADMIN}={}", credential.to_text())
        });
        Self {
            dir,
            hosts,
            password,
            initial_users: credentials.join(","),
        }
    }

    /// The secrets and the clients' settings.
    pub(super) fn files(&self) -> [NewFile; 8] {
        let (password, secret) = (&self.password, random_hex::<32>());
        [
            (
                "cluster.secret",
                "the secret with which brokers authenticate each other",
                secret + "\n",
            ),
            (
                "admin.password",
                "the password of the super user admin",
                format!("{password}\n"),
            ),
            (
                "admin.scram",
                "its salted hashes, for the Helm chart",
                self.initial_users.clone(),
            ),
            (
                "client.properties",
                "admin's login for highwater, kcat and librdkafka",
                self.librdkafka(),
            ),
            (
                "java.properties",
                "the same for Java clients and Kafka's tools",
                self.java(),
            ),
            (
                "client_settings.py",
                "the same for Python clients",
                self.python(),
            ),
            (
                "mosquitto_pub",
                "the same for mosquitto_pub",
                self.mosquitto("mosquitto_pub"),
            ),
            (
                "mosquitto_sub",
                "the same for mosquitto_sub",
                self.mosquitto("mosquitto_sub"),
            ),
        ]
        .map(|(name, purpose, content)| NewFile::secret(name, purpose, content))
    }

    fn host(&self) -> &str {
        self.hosts.first().map_or("127.0.0.1", String::as_str)
    }

    fn bootstrap(&self) -> String {
        let others = self.hosts.iter().skip(1).map(String::as_str);
        let hosts = [self.host()].into_iter().chain(others);
        let addresses: Vec<String> = hosts
            .map(|host| format!("{}:{KAFKA_PORT}", bracketed(host)))
            .collect();
        addresses.join(",")
    }

    /// The settings of a broker that advertises `host`, and reads its other files from `dir`.
    pub(super) fn broker(&self, dir: &Directory, host: Option<&str>) -> String {
        let path = |name| toml::Value::from(dir.path(name));
        let (bind, advertised) = match host {
            None => ("127.0.0.1", String::new()),
            Some(host) => (
                any_address(host),
                format!(
                    "# Port 0 stands for the port that the listener is bound to.\n\
                     \"advertised.listeners\" = \"SASL_SSL://{}:0\"\n",
                    bracketed(host)
                ),
            ),
        };
        format!(
            r#"# For `highwater start --config`. See docs/operators/security.md and docs/operators/listeners.md.

"listeners" = "SASL_SSL://{bind}:{KAFKA_PORT}"
"mqtt.listeners" = "MQTT_TLS://{bind}:{MQTT_PORT}"
"http.listeners" = "HTTPS://{bind}:{HTTPS_PORT}"
"listener.security.protocol.map" = "MQTT_TLS:SASL_SSL,MQTT_WSS:SASL_SSL,HTTPS:SASL_SSL"
{advertised}
"ssl.keystore.type" = "PEM"
"ssl.keystore.location" = {certificate}
"ssl.key.location" = {key}
"ssl.truststore.location" = {ca}
"ssl.crl.location" = {crl}
# On a listener that authenticates by certificate, CN=alice is User:alice.
"ssl.principal.mapping.rules" = "RULE:^CN=([^,]+)$/$1/,DEFAULT"

"security.inter.broker.protocol" = "SSL"

"authorizer.enable" = true
"super.users" = "User:{ADMIN}"
# The salted hashes of admin.password. Ignored once any user has been changed.
"sasl.initial.users" = "{users}"
"#,
            certificate = path("server.pem"),
            key = path("server-key.pem"),
            ca = path("ca.pem"),
            crl = path("crl.pem"),
            users = self.initial_users,
        )
    }

    fn librdkafka(&self) -> String {
        format!(
            "# For `highwater --client-config`, `kcat -F` and librdkafka.\n\
             bootstrap.servers={}\n\
             security.protocol=SASL_SSL\n\
             ssl.ca.location={}\n\
             sasl.mechanism={MECHANISM}\n\
             sasl.username={ADMIN}\n\
             sasl.password={}\n",
            self.bootstrap(),
            self.dir.path("ca.pem"),
            self.password
        )
    }

    fn java(&self) -> String {
        format!(
            "# For Java clients, and for --command-config of Kafka's tools.\n\
             bootstrap.servers={}\n\
             security.protocol=SASL_SSL\n\
             ssl.truststore.type=PEM\n\
             ssl.truststore.location={}\n\
             sasl.mechanism={MECHANISM}\n\
             sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
             username=\"{ADMIN}\" password=\"{}\";\n",
            self.bootstrap(),
            java_value(&self.dir.path("ca.pem")),
            self.password
        )
    }

    fn python(&self) -> String {
        format!(
            r#""""Connection settings for Python clients."""

CA = {ca}
BOOTSTRAP = "{bootstrap}"
USER = "{ADMIN}"
PASSWORD = "{password}"

# confluent_kafka.Producer(CONFLUENT_KAFKA)
CONFLUENT_KAFKA = {{
    "bootstrap.servers": BOOTSTRAP,
    "security.protocol": "SASL_SSL",
    "ssl.ca.location": CA,
    "sasl.mechanism": "{MECHANISM}",
    "sasl.username": USER,
    "sasl.password": PASSWORD,
}}

# kafka.KafkaProducer(**KAFKA_PYTHON)
KAFKA_PYTHON = {{
    "bootstrap_servers": BOOTSTRAP,
    "security_protocol": "SASL_SSL",
    "ssl_cafile": CA,
    "sasl_mechanism": "{MECHANISM}",
    "sasl_plain_username": USER,
    "sasl_plain_password": PASSWORD,
}}

# paho.mqtt.publish.single("a/b", "hello", **PAHO_MQTT)
PAHO_MQTT = {{
    "hostname": "{host}",
    "port": {MQTT_PORT},
    "tls": {{"ca_certs": CA}},
    "auth": {{"username": USER, "password": PASSWORD}},
}}
"#,
            // A JSON string is also a Python string.
            ca = json!(self.dir.path("ca.pem")),
            bootstrap = self.bootstrap(),
            password = self.password,
            host = self.host(),
        )
    }

    fn mosquitto(&self, program: &str) -> String {
        format!(
            "# Read by {program} if XDG_CONFIG_HOME is this directory.\n\
             -h {}\n-p {MQTT_PORT}\n--cafile {}\n-u {ADMIN}\n-P {}\n",
            self.host(),
            self.dir.path("ca.pem"),
            self.password
        )
    }
}

/// `host` as a part of an address.
pub(super) fn bracketed(host: &str) -> String {
    if host.contains(':') {
        format!("[{host}]")
    } else {
        host.to_owned()
    }
}

/// The listen address for all interfaces, in the address family of `host`.
pub(super) fn any_address(host: &str) -> &'static str {
    if host.contains(':') {
        "[::]"
    } else {
        "0.0.0.0"
    }
}

/// Escapes a value for `java.util.Properties`, which reads ISO 8859-1.
fn java_value(text: &str) -> String {
    let escape = |unit: u16| match u8::try_from(unit) {
        Ok(b'\\') => r"\\".to_owned(),
        Ok(byte) if byte.is_ascii() => char::from(byte).to_string(),
        _ => format!(r"\u{unit:04x}"),
    };
    text.encode_utf16().map(escape).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_escaped_for_java() {
        assert_eq!(java_value(r"/ä b\😀"), r"/\u00e4 b\\\ud83d\ude00");
    }
}
