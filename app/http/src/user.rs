//! Who sent a request: the `Authorization` header on a SASL listener, else the client certificate.

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode, header};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use highwater_metadata::acl::Identity;
use highwater_metadata::settings::Listener;
use highwater_server::logins::{Accepted, Logins, SessionEnded};
use highwater_types::Secret;
use serde::{Deserialize, Deserializer};

use crate::{ApiError, AppState};

const OAUTH_MECHANISM: &str = "OAUTHBEARER";

/// Extracts the identity of the client, or rejects the request with 401.
#[derive(Clone)]
pub(crate) struct User(pub Identity);

impl User {
    /// # Errors
    /// 401 if the password or the token was revoked during the request.
    pub(crate) fn check_again(&self, logins: &Logins) -> Result<(), ApiError> {
        if logins.is_revoked(&self.0) {
            return Err(unauthorized(
                "The password or token is no longer valid. Log in again.",
            ));
        }
        Ok(())
    }
}

impl FromRequestParts<AppState> for User {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &AppState) -> Result<Self, ApiError> {
        parts.extensions.get().cloned().ok_or_else(login_required)
    }
}

/// What a request offers as proof of its user.
pub(crate) enum Credentials {
    /// The listener has no login. This is the user of the certificate, or `ANONYMOUS`.
    Connection(String),
    Password {
        user: String,
        password: Secret<Vec<u8>>,
    },
    /// A token from `/api/login`.
    Session(Secret),
    Jwt(Secret),
}

impl Credentials {
    /// # Errors
    /// 401 if the listener needs a login, and the request has none of a kind that it accepts.
    pub(crate) fn of(headers: &HeaderMap, client: &Accepted) -> Result<Self, ApiError> {
        let listener = &client.listener;
        if !listener.security.has_sasl() {
            let user = client.certificate_user.as_deref();
            return Ok(Self::Connection(user.unwrap_or(Identity::ANONYMOUS).into()));
        }
        let value = headers.get(header::AUTHORIZATION);
        let credentials = value.and_then(|value| Self::parse(value.to_str().ok()?));
        let credentials = credentials.ok_or_else(login_required)?;
        match credentials {
            Self::Jwt(_) if listener.mechanisms.iter().any(|it| it == OAUTH_MECHANISM) => {}
            Self::Jwt(_) => {
                return Err(unauthorized(
                    "This listener accepts no OAuth tokens: see sasl.enabled.mechanisms.",
                ));
            }
            _ => require_passwords(listener)?,
        }
        Ok(credentials)
    }

    /// Source: RFC 7617 and RFC 6750.
    pub(crate) fn parse(authorization: &str) -> Option<Self> {
        let (scheme, value) = authorization.split_once(' ')?;
        let value = value.trim();
        if scheme.eq_ignore_ascii_case("Bearer") {
            return Some(if value.contains('.') {
                Self::Jwt(value.into())
            } else {
                Self::Session(value.into())
            });
        }
        if !scheme.eq_ignore_ascii_case("Basic") {
            return None;
        }
        let decoded = BASE64_STANDARD.decode(value).ok()?;
        let colon = decoded.iter().position(|byte| *byte == b':')?;
        Some(Self::Password {
            user: str::from_utf8(&decoded[..colon]).ok()?.to_owned(),
            password: Secret::new(decoded[colon + 1..].to_vec()),
        })
    }

    /// Whether the check runs on the compute pool, and is delayed if it fails.
    pub(crate) fn is_expensive(&self) -> bool {
        matches!(self, Self::Password { .. } | Self::Jwt(_))
    }

    /// # Errors
    /// 401 if the credentials are not valid.
    pub(crate) async fn check(
        &self,
        logins: &Logins,
        client: &Accepted,
    ) -> Result<Identity, ApiError> {
        match self {
            Self::Connection(user) => Ok(logins.identity(user, client)),
            Self::Password { user, password } => {
                let checked = logins.check_password(client, user, password.expose()).await;
                checked.map_err(|_| wrong_password())
            }
            Self::Session(token) => {
                let ended = |why| {
                    unauthorized(match why {
                        SessionEnded::Unknown => {
                            "The session has ended: it has expired, or the broker has restarted. Log in again."
                        }
                        SessionEnded::UserChanged => {
                            "The session has ended: your user was changed or deleted. Log in again."
                        }
                    })
                };
                logins.check_session(client, token.expose()).map_err(ended)
            }
            Self::Jwt(jwt) => {
                let checked = logins.check_jwt(client, jwt.expose()).await;
                checked.map_err(|error| unauthorized(&format!("{error}.")))
            }
        }
    }
}

/// # Errors
/// 401 if `listener` enables no mechanism that uses passwords.
pub(crate) fn require_passwords(listener: &Listener) -> Result<(), ApiError> {
    if listener.mechanisms.iter().any(|it| it != OAUTH_MECHANISM) {
        Ok(())
    } else {
        Err(unauthorized(
            "This listener accepts only OAuth tokens: see sasl.enabled.mechanisms.",
        ))
    }
}

/// Reads the password in a JSON body. An error does not quote the value.
pub(crate) fn password<'de, D: Deserializer<'de>>(input: D) -> Result<Secret, D::Error> {
    let text = String::deserialize(input).map(Secret::new);
    text.map_err(|_| serde::de::Error::custom("the password must be a string"))
}

/// Does not tell an unknown user from a wrong password.
pub(crate) fn wrong_password() -> ApiError {
    unauthorized("Invalid user name or password.")
}

fn login_required() -> ApiError {
    unauthorized("Log in: send `Authorization: Basic`, or `Bearer` with a token from /api/login.")
}

fn unauthorized(message: &str) -> ApiError {
    ApiError::new(StatusCode::UNAUTHORIZED, message)
}
