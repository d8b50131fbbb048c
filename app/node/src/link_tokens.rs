//! Gets the OAuth tokens of links, from a token endpoint or a file. Source: RFC 6749, 4.4, and KIP-768.

use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine};
use highwater_real_runtime::tls;
use highwater_runtime::Lock;
use highwater_server::TokenError::{self, Refused, Unavailable};
use highwater_truststore::Truststore;
use highwater_types::{LinkOAuth, LinkSasl, Secret};
use serde_json::Value;

/// The limit for one request. `link add` waits a little longer for its result.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(6);
const RESPONSE_BYTES_MAX: u64 = 256 << 10;
/// For how long further logins use a token, unless that exceeds a quarter of its lifetime. So a rejected
/// token is soon replaced.
const REUSE_MAX: Duration = Duration::from_secs(60);
/// The tokens of credentials that nothing has used for this long are forgotten.
const UNUSED_MAX: Duration = Duration::from_secs(24 * 3_600);

/// The tokens of all links of this broker.
pub(crate) struct LinkTokens {
    /// `link.token.files`.
    files: Vec<String>,
    /// With the time of their last use.
    clients: Lock<Vec<(LinkSasl, Instant, Arc<tokio::sync::Mutex<Client>>)>>,
}

/// What one client has from its endpoint.
#[derive(Default)]
struct Client {
    token: Option<Token>,
    /// When and how the last request failed; `None` if it succeeded.
    failure: Option<(Instant, TokenError)>,
}

struct Token {
    secret: Secret,
    requested_at: Instant,
    /// Zero if the endpoint does not say.
    lifetime: Duration,
}

impl LinkTokens {
    pub(crate) fn new(files: Vec<String>) -> Self {
        let clients = Lock::default();
        Self { files, clients }
    }

    /// A token for `sasl`. Concurrent logins share one request, also if it fails.
    pub(crate) async fn get(&self, sasl: &LinkSasl) -> Result<Secret, TokenError> {
        let oauth = sasl.oauth.clone().expect("only OAUTHBEARER needs a token");
        if let Some(path) = oauth.file() {
            return self.read(path).await;
        }
        let (asked_at, client) = (Instant::now(), self.client(sasl));
        let (sasl, mut client) = (sasl.clone(), client.lock_owned().await);
        // The lock is held until the request ends, even if this login is cancelled.
        blocking(move || client.token(asked_at, || request(&sasl, &oauth))).await
    }

    fn client(&self, sasl: &LinkSasl) -> Arc<tokio::sync::Mutex<Client>> {
        let mut clients = self.clients.lock();
        clients.retain(|(_, used_at, _)| used_at.elapsed() < UNUSED_MAX);
        let known = clients.extract_if(.., |(other, ..)| other == sasl).next();
        let client = known.map(|(.., client)| client).unwrap_or_default();
        clients.push((sasl.clone(), Instant::now(), Arc::clone(&client)));
        client
    }

    /// Reads the file for each login, so that another process can replace it.
    async fn read(&self, path: &str) -> Result<Secret, TokenError> {
        let path = path.to_owned();
        if !self.files.contains(&path) {
            return Err(Refused(format!(
                "a link may not read {path:?}. Add it to link.token.files on every broker"
            )));
        }
        blocking(move || {
            let text = highwater_text::read(path.as_ref(), &[]);
            let text = text.map_err(|error| Refused(format!("cannot read {path}: {error}")))?;
            as_token(text.trim()).ok_or_else(|| Refused(format!("{path} does not have one token")))
        })
        .await
    }
}

impl Client {
    /// The token for a login that has waited since `asked_at`. While the endpoint is down, the last one
    /// serves until it expires.
    fn token(
        &mut self,
        asked_at: Instant,
        request: impl FnOnce() -> Result<Token, TokenError>,
    ) -> Result<Secret, TokenError> {
        let is_recent =
            |token: &Token| asked_at <= token.requested_at + REUSE_MAX.min(token.lifetime / 4);
        if let Some(token) = self.token.as_ref().filter(|token| is_recent(token)) {
            return Ok(token.secret.clone());
        }
        if self.failure.as_ref().is_none_or(|(at, _)| *at < asked_at) {
            match request() {
                Ok(token) => (self.token, self.failure) = (Some(token), None),
                Err(error) => self.failure = Some((Instant::now(), error)),
            }
        }
        match (&self.token, &self.failure) {
            (Some(token), None) => Ok(token.secret.clone()),
            (Some(token), Some((_, Unavailable(_))))
                if token.requested_at.elapsed() < token.lifetime =>
            {
                Ok(token.secret.clone())
            }
            (_, failure) => Err(failure.clone().expect("a request has a result").1),
        }
    }
}

async fn blocking(
    work: impl FnOnce() -> Result<Secret, TokenError> + Send + 'static,
) -> Result<Secret, TokenError> {
    let result = tokio::task::spawn_blocking(work).await;
    result.unwrap_or_else(|error| Err(Unavailable(error.to_string())))
}

/// Asks the endpoint for a token. No error quotes the response, apart from its error code.
fn request(sasl: &LinkSasl, oauth: &LinkOAuth) -> Result<Token, TokenError> {
    let requested_at = Instant::now();
    let credentials = BASE64_STANDARD.encode(format!("{}:{}", sasl.user, sasl.password.expose()));
    let form = [
        ("grant_type", "client_credentials"),
        ("scope", &oauth.scope),
    ];
    let sent = agent(oauth)?
        .post(&oauth.url)
        .header("Authorization", format!("Basic {credentials}"))
        .header("Accept", "application/json")
        .send_form(form.into_iter().filter(|(_, value)| !value.is_empty()));
    let mut response = sent.map_err(explain)?;
    let status = response.status().as_u16();
    let body = response.body_mut().with_config().limit(RESPONSE_BYTES_MAX);
    let body: Value =
        serde_json::from_slice(&body.read_to_vec().map_err(explain)?).unwrap_or_default();
    if status != 200 {
        let is_code = |code: &&str| {
            code.len() <= 64
                && code
                    .bytes()
                    .all(|byte| byte.is_ascii_lowercase() || byte == b'_')
        };
        let code = body["error"]
            .as_str()
            .filter(is_code)
            .unwrap_or("no error code");
        let why = format!("the token endpoint responds with status {status} ({code})");
        return Err(match status {
            408 | 429 | 500.. => Unavailable(why),
            _ => Refused(format!(
                "{why}; check its URL, the client id, the secret and the scope"
            )),
        });
    }
    let secret = body["access_token"].as_str().and_then(as_token);
    // Some issuers send the number as a string.
    let seconds = &body["expires_in"];
    let seconds = seconds.as_u64().or_else(|| seconds.as_str()?.parse().ok());
    Ok(Token {
        secret: secret
            .ok_or_else(|| Refused("the endpoint's response has no access_token".into()))?,
        requested_at,
        lifetime: Duration::from_secs(seconds.unwrap_or(0)),
    })
}

fn agent(oauth: &LinkOAuth) -> Result<ureq::Agent, TokenError> {
    let config = ureq::Agent::config_builder()
        .timeout_global(Some(REQUEST_TIMEOUT))
        .http_status_as_error(false)
        .max_redirects(0);
    if !oauth.url.starts_with("https:") {
        return Ok(tls::http_agent(config.proxy(None).build()));
    }
    let truststore = match &oauth.ca {
        Some(text) => tls::parse_truststore("--client-config", text, Truststore::default())
            .map_err(|error| Refused(error.to_string()))?,
        None => Truststore::system(),
    };
    Ok(tls::https_agent(config.build(), truststore))
}

fn explain(error: ureq::Error) -> TokenError {
    match tls::tls_failure(&error) {
        Some(why) => Refused(format!(
            "cannot use TLS with the token endpoint: {why}. Name a private CA in https.ca.location"
        )),
        None => Unavailable(format!("the token endpoint is unreachable: {error}")),
    }
}

/// `text`, if it has the form of a bearer token.
fn as_token(text: &str) -> Option<Secret> {
    (!text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic())).then(|| text.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A client whose token of an hour is `age_s` old.
    fn client(age_s: u64) -> (Client, Instant) {
        let token = Token {
            secret: "old".into(),
            requested_at: Instant::now(),
            lifetime: Duration::from_secs(3_600),
        };
        let asked_at = token.requested_at + Duration::from_secs(age_s);
        let (token, failure) = (Some(token), None);
        (Client { token, failure }, asked_at)
    }

    #[test]
    fn a_token_is_reused_for_a_minute_and_while_its_endpoint_is_down() {
        let (refused, down) = (Refused(String::new()), Unavailable(String::new()));
        for (age_s, error, expected) in [
            (59, &refused, Ok("old".into())),
            (61, &down, Ok("old".into())),
            (61, &refused, Err(refused.clone())),
        ] {
            let (mut client, asked_at) = client(age_s);
            assert_eq!(client.token(asked_at, || Err(error.clone())), expected);
        }
    }

    #[test]
    fn logins_that_waited_for_a_failed_request_make_no_other() {
        let (mut client, asked_at) = (Client::default(), Instant::now());
        let first = client.token(asked_at, || Err(Unavailable("timed out".into())));
        assert_eq!(client.token(asked_at, || unreachable!()), first);
    }
}
