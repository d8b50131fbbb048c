//! Fetches the JSON Web Key Set with which OAUTHBEARER tokens are verified, and keeps it current.

use std::fs::File;
use std::io::Read;
use std::sync::Arc;
use std::time::{Duration, Instant};

use highwater_broker::Security;
use highwater_metadata::StaticSettings;
use highwater_metadata::settings::{Layers, Listener};
use highwater_real_runtime::blocking::Blocking;
use highwater_real_runtime::runtime::RealRuntime;
use highwater_real_runtime::tls;
use highwater_runtime::{error, info};
use highwater_sasl::Jwks;
use highwater_truststore::Truststore;
use ureq::http::{StatusCode, Uri};

use crate::reload::{ReloadRequests, ReloadTrigger};
use crate::{NodeError, members};

const URL_SETTING: &str = "sasl.oauthbearer.jwks.endpoint.url";
const ISSUER_SETTING: &str = "sasl.oauthbearer.expected.issuer";
const ANY_ISSUER_SETTING: &str = "sasl.oauthbearer.allow.unverified.issuer";
const TRUSTSTORE_SETTING: &str = "ssl.truststore.location";

/// Maximum size of the document.
const BYTES_MAX: u64 = 1 << 20;

/// The limit for one request, from the name lookup to the last byte.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

/// The pause after a failed fetch, and the minimum interval between fetches that tokens with an
/// unknown key cause: any client can send those.
const RETRY_PAUSE: Duration = Duration::from_secs(10);

/// How often the refresher checks whether a fetch is due.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Where the JWKS comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum JwksSource {
    File(String),
    Web {
        url: Uri,
        /// CAs that are trusted in addition to the system's.
        truststore: Option<String>,
    },
}

impl JwksSource {
    /// The source in `settings`, if any. A file is read once, to validate it.
    ///
    /// # Errors
    /// If the URL or the file is unusable, or one of `listeners` needs a JWKS and there is none.
    pub(crate) fn of(
        settings: &StaticSettings,
        listeners: &[Listener],
        is_insecure: bool,
    ) -> Result<Option<Self>, NodeError> {
        let Some(url) = settings.value(URL_SETTING) else {
            let has_tokens = |it: &&Listener| {
                it.security.has_sasl() && it.mechanisms.iter().any(|name| name == "OAUTHBEARER")
            };
            return match listeners.iter().find(has_tokens) {
                None => Ok(None),
                Some(Listener { name, .. }) => Err(NodeError::usage(format!(
                    "listener {name} enables OAUTHBEARER, but {URL_SETTING} is not set: set it to \
                     the URL of the token issuer's keys."
                ))),
            };
        };
        let authority = url.split('/').nth(2).filter(|_| !url.starts_with("file:"));
        if authority.is_some_and(|it| it.contains('@')) {
            return Err(NodeError::usage(format!(
                "{URL_SETTING} contains a user name or password, which DescribeConfigs would show: \
                 use a public URL, or download the keys to a file."
            )));
        }
        let invalid =
            |why: String| NodeError::usage(format!("cannot use {url} ({URL_SETTING}): {why}."));
        let source = Self::parse(url, settings.value(TRUSTSTORE_SETTING)).ok_or_else(|| {
            invalid("expected https://HOST/PATH, http://HOST/PATH or file:///PATH".to_owned())
        })?;
        if source.is_exposed() && !is_insecure {
            let why = "anyone on the network path could replace the keys and log in as any user. \
                       Use https://, or accept the risk with --insecure (setting insecure=true)";
            return Err(invalid(why.to_owned()));
        }
        if let Self::File(_) = source {
            let json = source.fetch().map_err(invalid)?;
            Jwks::parse(&json).map_err(|error| invalid(error.to_string()))?;
        }
        let has_issuer = settings
            .value(ISSUER_SETTING)
            .is_some_and(|issuer| !issuer.is_empty());
        if !has_issuer && settings.value(ANY_ISSUER_SETTING) != Some("true") {
            return Err(NodeError::usage(format!(
                "{URL_SETTING} is set without {ISSUER_SETTING}, so another tenant of these keys could \
                 log in as any user. Set it, or accept any issuer with {ANY_ISSUER_SETTING}=true."
            )));
        }
        Ok(Some(source))
    }

    /// Gives `security` the keys, and keeps them current in a task on this core. If the issuer is
    /// unreachable, the broker starts nevertheless and rejects tokens until a retry succeeds.
    pub(crate) async fn start(
        &self,
        runtime: &RealRuntime,
        settings: &StaticSettings,
        security: &Arc<Security>,
        reload: &ReloadTrigger,
    ) {
        let known = Layers::of_statics(settings).broker_settings().security;
        let reloads = reload.subscribe();
        let mut refresher = Refresher {
            runtime: runtime.clone(),
            security: Arc::clone(security),
            source: self.clone(),
            pool: Blocking::named("jwks", 1),
            interval: Duration::from_millis(known.jwks_refresh_ms),
            loaded: Vec::new(),
        };
        let pause = refresher.refresh().await;
        runtime.spawn("refresh-jwks", refresher.run(pause, reloads));
    }

    fn parse(url: &str, truststore: Option<&str>) -> Option<Self> {
        if let Some(path) = url.strip_prefix("file:") {
            return Some(Self::File(
                path.strip_prefix("//").unwrap_or(path).to_owned(),
            ));
        }
        let url: Uri = url.parse().ok()?;
        let is_web = matches!(url.scheme_str()?, "https" | "http");
        let truststore = truststore.map(str::to_owned);
        is_web.then_some(Self::Web { url, truststore })
    }

    /// Whether the keys cross the network without TLS.
    fn is_exposed(&self) -> bool {
        let Self::Web { url, .. } = self else {
            return false;
        };
        let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
        url.scheme_str() == Some("http") && !members::is_loopback(host)
    }

    /// Reads the document. Blocks.
    fn fetch(&self) -> Result<Vec<u8>, String> {
        let reader: Box<dyn Read> = match self {
            Self::File(path) => Box::new(File::open(path).map_err(|error| error.to_string())?),
            Self::Web { url, truststore } => Box::new(get(url, truststore.as_deref())?),
        };
        let mut json = Vec::new();
        let read = reader.take(BYTES_MAX + 1).read_to_end(&mut json);
        match read.map_err(|error| error.to_string())? as u64 {
            0..=BYTES_MAX => Ok(highwater_text::without_mark(json)),
            _ => Err("it is larger than 1 MiB".to_owned()),
        }
    }
}

/// Sends a GET request and returns the body.
fn get(url: &Uri, truststore: Option<&str>) -> Result<impl Read + use<>, String> {
    let config = ureq::Agent::config_builder().timeout_global(Some(FETCH_TIMEOUT));
    let agent = if url.scheme_str() == Some("https") {
        let mut trusted = Truststore::system();
        if let Some(path) = truststore {
            let extended = tls::read_truststore(TRUSTSTORE_SETTING, path, trusted);
            trusted = extended.map_err(|error| error.to_string())?;
        }
        tls::https_agent(config.https_only(true).build(), trusted)
    } else {
        // Plain HTTP goes only to the host that the operator has named.
        tls::http_agent(config.max_redirects(0).proxy(None).build())
    };
    let response = agent.get(url).call();
    let response = response.map_err(|error| error.to_string())?;
    match response.status() {
        StatusCode::OK => Ok(response.into_body().into_reader()),
        status => Err(format!("the response has status {status}")),
    }
}

struct Refresher {
    runtime: RealRuntime,
    security: Arc<Security>,
    source: JwksSource,
    pool: Blocking,
    interval: Duration,
    /// The document in use; empty if there is none or the last fetch failed.
    loaded: Vec<u8>,
}

impl Refresher {
    /// Refreshes after `pause`, on request, and when a token names an unknown key.
    async fn run(mut self, mut pause: Duration, mut reloads: ReloadRequests) {
        let (mut fetched, mut for_unknown_key) = (Instant::now(), None::<Instant>);
        loop {
            let mut is_due = tokio::select! {
                () = reloads.next() => true,
                () = tokio::time::sleep(POLL_INTERVAL) => fetched.elapsed() >= pause,
            };
            if for_unknown_key.is_none_or(|at| at.elapsed() >= RETRY_PAUSE)
                && self.security.take_unknown_key()
            {
                (is_due, for_unknown_key) = (true, Some(Instant::now()));
            }
            if is_due {
                pause = self.refresh().await;
                fetched = Instant::now();
            }
        }
    }

    /// Fetches and applies the keys. Returns the time until the next refresh.
    async fn refresh(&mut self) -> Duration {
        let source = self.source.clone();
        let fetched = self.pool.run(move || source.fetch()).await;
        let fetched = fetched.unwrap_or_else(|_| Err("no thread is available".to_owned()));
        let applied = match fetched {
            Ok(json) => match self.security.set_jwks(&json).await {
                Ok(count) => Ok((count, json)),
                Err(error) => Err(error.to_string()),
            },
            Err(why) => Err(why),
        };
        match applied {
            Ok((count, json)) => {
                if json != self.loaded {
                    let keys = highwater_real_runtime::text::count(count as u64, "key");
                    info!(self.runtime, "loaded a JWKS with {keys}");
                }
                self.loaded = json;
                self.interval
            }
            Err(why) => {
                error!(
                    self.runtime,
                    "cannot load the JWKS from {URL_SETTING}: {why}; the previous keys, if any, \
                     stay in use until a retry succeeds"
                );
                self.loaded.clear();
                RETRY_PAUSE
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn keys_need_an_issuer_unless_any_is_allowed() {
        let accepts = |other| {
            let pairs = [(URL_SETTING, "https://login.example/keys"), other];
            let settings = StaticSettings::parse(pairs, Default::default());
            JwksSource::of(&settings.expect("the settings are valid"), &[], false).is_ok()
        };
        assert!(accepts((ISSUER_SETTING, "i")) && accepts((ANY_ISSUER_SETTING, "true")));
        assert!(!accepts((ISSUER_SETTING, "")) && !accepts((ANY_ISSUER_SETTING, "false")));
    }

    #[test]
    fn plain_http_beyond_loopback_needs_insecure() {
        let accepts = |url: &str, is_insecure| {
            let settings = StaticSettings::parse(
                [(URL_SETTING, url), (ISSUER_SETTING, "i")],
                Default::default(),
            );
            JwksSource::of(&settings.expect("any text is valid"), &[], is_insecure).is_ok()
        };
        assert!(accepts("http://keycloak:8080/certs", true));
        assert!(!accepts("ftp://keycloak/certs", true));
        for (url, is_valid) in [
            ("https://issuer.example/keys", true),
            ("http://localhost:8080/keys", true),
            ("http://[::1]/keys", true),
            ("http://issuer.example/keys", false),
            ("http://127.0.0.1@issuer.example/keys", false),
            ("http://127.0.0.1.example/keys", false),
            ("ftp://localhost/keys", false),
            ("/etc/keys", false),
        ] {
            assert_eq!(accepts(url, false), is_valid, "{url}");
        }
        for url in ["file:/etc/keys", "file:///etc/keys"] {
            assert_eq!(
                JwksSource::parse(url, None),
                Some(JwksSource::File("/etc/keys".into()))
            );
        }
    }

    fn fetch_from(response: String) -> Result<Vec<u8>, String> {
        let server = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let url = format!("http://{}/keys", server.local_addr().expect("it is bound"));
        std::thread::spawn(move || {
            let (mut stream, _) = server.accept().expect("a request");
            let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
            lines.find(String::is_empty);
            // The client may stop reading.
            let _ = stream.write_all(response.as_bytes());
        });
        JwksSource::parse(&url, None)
            .expect("it is on loopback")
            .fetch()
    }

    #[test]
    fn only_a_complete_response_of_bounded_size_is_used() {
        let ok =
            |len, body: &str| format!("HTTP/1.1 200 OK\r\ncontent-length: {len}\r\n\r\n{body}");
        assert_eq!(fetch_from(ok(2, "{}")), Ok(b"{}".to_vec()));
        assert!(fetch_from(ok(9, "{}")).is_err());
        let large = fetch_from(ok(2 << 20, &" ".repeat(2 << 20)));
        assert!(large.is_err_and(|why| why.contains("1 MiB")));
        let moved =
            "HTTP/1.1 302 Found\r\nlocation: http://a.example/\r\ncontent-length: 0\r\n\r\n";
        assert!(fetch_from(moved.to_owned()).is_err_and(|why| why.contains("302")));
    }
}
