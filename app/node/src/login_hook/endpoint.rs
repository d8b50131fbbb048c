//! Where the calls of the login hook go, and the checks of its settings at startup.

use std::time::Duration;

use highwater_metadata::StaticSettings;
use highwater_metadata::bridges::BridgeTls;
use highwater_metadata::settings::{Layers, Listener, LoginHookSettings, Protocol};
use highwater_real_runtime::RealNet;
use highwater_real_runtime::tls::{self, TlsClient};
use highwater_runtime::{NetBackend, NetError, Reader, Writer};
use highwater_sasl::Mechanism;
use highwater_truststore::Truststore;
use ureq_proto::http::{HeaderValue, Request, Uri, header};

use super::connection::encode;
use crate::{NodeError, members};

const TRUSTSTORE_SETTING: &str = "login.hook.truststore.location";

/// The validated address and credentials of the service.
pub(crate) struct HookEndpoint {
    url: Uri,
    /// `HOST:PORT`.
    address: String,
    authorization: Option<HeaderValue>,
    /// Present exactly for an `https:` URL.
    tls: Option<TlsClient>,
    timeout: Duration,
    /// What the operator should know about these settings.
    pub(super) warnings: Vec<String>,
}

impl HookEndpoint {
    /// The endpoint in `settings`, if any. Reads the truststore.
    ///
    /// # Errors
    /// If a `login.hook` setting is unusable, or the hook would not protect `listeners`.
    pub(crate) fn of(
        settings: &StaticSettings,
        listeners: &[Listener],
        is_insecure: bool,
    ) -> Result<Option<Self>, NodeError> {
        let security = Layers::of_statics(settings).broker_settings().security;
        let Some(hook) = security.login_hook else {
            return Ok(None);
        };
        let warnings = check_listeners(listeners).map_err(NodeError::usage)?;
        let mut endpoint = Self::new(&hook, is_insecure).map_err(NodeError::usage)?;
        endpoint.warnings.extend(warnings);
        Ok(Some(endpoint))
    }

    fn new(hook: &LoginHookSettings, is_insecure: bool) -> Result<Self, String> {
        let invalid = || "login.hook.url is invalid: expected https://HOST[:PORT]/PATH.".to_owned();
        let mut url: Uri = hook.url.parse().map_err(|_| invalid())?;
        if let Some(query) = &hook.query {
            let whole = format!("{url}?{}", query.expose().trim_start_matches('?')).parse();
            let whole = whole.ok().filter(|_| !query.expose().contains('#'));
            url = whole.ok_or("login.hook.query must be percent-encoded.")?;
        }
        let (host, has_tls) = (
            url.host().ok_or_else(invalid)?,
            url.scheme_str() == Some("https"),
        );
        let has_port = url.authority().is_some_and(|authority| authority != host);
        let port = match url.port_u16() {
            Some(port) => port,
            None if has_port => return Err(invalid()),
            None if has_tls => 443,
            None => 80,
        };
        let is_exposed = !has_tls && !members::is_loopback(host.trim_matches(['[', ']']));
        let warning = "login.hook.url is an http: URL beyond loopback, so anyone on the network path \
                       can read the clients' passwords and forge the decisions; use https:";
        if is_exposed && !is_insecure {
            return Err(format!(
                "{warning}, or accept the risk with --insecure (setting insecure=true)."
            ));
        }
        let endpoint = Self {
            address: format!("{host}:{port}"),
            authorization: authorization(hook)?,
            tls: has_tls.then(|| tls_client(hook)).transpose()?,
            timeout: Duration::from_millis(hook.timeout_ms),
            warnings: Vec::from_iter(is_exposed.then(|| warning.to_owned())),
            url,
        };
        encode(endpoint.request(2), b"{}").ok_or_else(invalid)?;
        Ok(endpoint)
    }

    /// Connects directly: a proxy from the environment would see the passwords.
    pub(super) async fn connect(&self) -> Result<(Reader, Writer), NetError> {
        match &self.tls {
            Some(tls) => tls.connect(&self.address, self.timeout).await,
            None => {
                RealNet::default()
                    .connect(&self.address, self.timeout)
                    .await
            }
        }
    }

    /// The head of a request whose body has `body_len` bytes.
    pub(super) fn request(&self, body_len: usize) -> Request<()> {
        let mut request = Request::post(self.url.clone())
            .header(header::CONTENT_TYPE, "application/json")
            .header(header::CONTENT_LENGTH, body_len);
        if let Some(value) = &self.authorization {
            request = request.header(header::AUTHORIZATION, value);
        }
        request.body(()).expect("every part is valid")
    }
}

fn authorization(hook: &LoginHookSettings) -> Result<Option<HeaderValue>, String> {
    let Some(secret) = &hook.authorization else {
        return Ok(None);
    };
    let printable = Some(secret.expose()).filter(|text| text.is_ascii());
    let value = printable.and_then(|text| HeaderValue::from_str(text).ok());
    let mut value = value.ok_or("login.hook.authorization must be one line of printable ASCII.")?;
    value.set_sensitive(true);
    Ok(Some(value))
}

fn tls_client(hook: &LoginHookSettings) -> Result<TlsClient, String> {
    let truststore = match &hook.truststore {
        Some(path) => tls::read_truststore(TRUSTSTORE_SETTING, path, Truststore::default())
            .map_err(|error| format!("{error}."))?,
        None => Truststore::system(),
    };
    TlsClient::new(
        truststore,
        TRUSTSTORE_SETTING,
        None,
        BridgeTls::default(),
        None,
    )
    .map_err(|error| format!("{error}."))
}

/// Checks that the operator cannot take an open listener for one that the hook protects. Returns
/// the warnings.
fn check_listeners(listeners: &[Listener]) -> Result<Vec<String>, String> {
    let clients = || (listeners.iter()).filter(|listener| listener.protocol != Protocol::Http);
    let uses_hook = |listener: &Listener| {
        let mut mechanisms = listener.mechanisms.iter();
        listener.security.has_sasl() && mechanisms.any(|name| name == Mechanism::Plain.name())
    };
    if !clients().any(uses_hook) {
        return Err(
            "login.hook.url is set, but no Kafka or MQTT listener asks for a password, so the \
                    hook would never be called. Give a listener the security protocol SASL_SSL or \
                    SASL_PLAINTEXT, with PLAIN in sasl.enabled.mechanisms; `highwater secure init` \
                    writes such settings."
                .to_owned(),
        );
    }
    if let Some(listener) = clients().find(|listener| listener.mqtt_login.trusts_username) {
        return Err(format!(
            "listener {} has mqtt.trust.username, with which a client could act as any user of the \
             login hook without a password. Remove that setting or login.hook.url.",
            listener.name
        ));
    }
    let open =
        clients().filter(|listener| !listener.security.has_sasl() && !listener.authenticates());
    let warning = |listener: &Listener| {
        format!(
            "listener {} has no SASL, so it ignores passwords and does not use the login hook: \
             every client can connect to it",
            listener.name
        )
    };
    Ok(open.map(warning).collect())
}
