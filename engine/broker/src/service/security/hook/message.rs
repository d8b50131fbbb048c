//! The request and the response of the login hook, and the rules for the principal that it names.
//! Specified in `docs/operators/security-reference.md`.

use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use highwater_metadata::acl::{HookLogin, Identity};
use highwater_metadata::settings::Interface;
use highwater_metadata::{USER_NAME_BYTES_MAX, Users};
use highwater_types::Secret;
use serde::{Deserialize, Serialize};

/// What the service learns about a login.
pub(crate) struct HookRequest<'a> {
    pub(crate) user: &'a str,
    pub(crate) password: Secret<&'a [u8]>,
    pub(crate) client_id: &'a str,
    pub(crate) address: IpAddr,
    pub(crate) interface: &'a Interface,
}

/// Every field is always a string. If one could be missing, a service might compare it with the
/// missing password of an unknown device, and find them equal.
#[derive(Serialize)]
struct RequestBody<'a> {
    user: &'a str,
    password: Cow<'a, str>,
    password_encoding: &'static str,
    client_id: &'a str,
    address: IpAddr,
    protocol: &'static str,
    listener: &'a str,
}

impl HookRequest<'_> {
    pub(crate) fn encode(&self) -> HookLogin {
        let (user, body) = (self.user.to_owned(), self.to_json());
        HookLogin { user, body }
    }

    fn to_json(&self) -> Secret<Vec<u8>> {
        let password = *self.password.expose();
        let (password, password_encoding) = match str::from_utf8(password) {
            Ok(text) if !text.contains(char::is_control) => (text.into(), "utf-8"),
            _ => (STANDARD.encode(password).into(), "base64"),
        };
        let body = RequestBody {
            user: self.user,
            password,
            password_encoding,
            client_id: self.client_id,
            address: self.address.to_canonical(),
            protocol: self.interface.protocol.label(),
            listener: &self.interface.listener,
        };
        Secret::new(serde_json::to_vec(&body).expect("it has only strings"))
    }
}

/// A complete HTTP response of the service.
#[derive(Debug)]
pub struct HookResponse {
    /// The status code.
    pub status: u16,
    /// The body, which may repeat the password.
    pub body: Secret<Vec<u8>>,
}

impl HookResponse {
    /// The maximum size of a body. It holds the longest principal with every character escaped.
    pub const BODY_BYTES_MAX: usize = 8 * USER_NAME_BYTES_MAX;
}

/// An unknown field is an error: a misspelled `expires_in` must not grant a login without an end.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ResponseBody {
    allow: bool,
    principal: Option<String>,
    expires_in: Option<i64>,
}

/// What the service has decided.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    Allow {
        /// The user name under which the client acts, if not its own. See [`check_principal`].
        principal: Option<Arc<str>>,
        /// When the login ends, on the monotonic clock.
        expires_at: Option<Duration>,
    },
    Deny,
}

/// A response that neither allows nor denies. The text does not quote the body.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum UnclearResponse {
    #[error("the response has status {0}, but a decision has status 200, also a denial")]
    Status(u16),
    #[error(
        "the response is not a JSON object with only the boolean `allow`, and optionally the \
         string `principal` and the integer `expires_in`"
    )]
    Body,
}

/// The decision in `response`, which has arrived at `now`.
pub(super) fn parse_response(
    response: &HookResponse,
    now: Duration,
) -> Result<Decision, UnclearResponse> {
    if response.status != 200 {
        return Err(UnclearResponse::Status(response.status));
    }
    let json = response.body.expose();
    // serde would also accept the fields as an array.
    if !json.trim_ascii_start().starts_with(b"{") {
        return Err(UnclearResponse::Body);
    }
    let body: ResponseBody = serde_json::from_slice(json).map_err(|_| UnclearResponse::Body)?;
    if !body.allow || body.expires_in.is_some_and(|seconds| seconds <= 0) {
        return Ok(Decision::Deny);
    }
    let lifetime = |seconds| Duration::from_secs(u32::try_from(seconds).unwrap_or(u32::MAX).into());
    Ok(Decision::Allow {
        principal: body.principal.map(Arc::from),
        expires_at: body.expires_in.map(|seconds| now + lifetime(seconds)),
    })
}

/// Why a login that is for the hook fails. The client learns only that it has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Rejection {
    #[error("the user name is too long or has control characters, so the login hook was not asked")]
    UserName,
    #[error("the login hook denied it")]
    Denied,
    #[error("the login hook allowed a principal that is not a valid user name, or is reserved")]
    InvalidPrincipal,
    #[error("the login hook allowed a principal that has a password on the broker")]
    LocalUser,
    #[error("the login hook allowed a super user, but login.hook.allow.super.users is false")]
    SuperUser,
}

/// Whether `name` may be sent to the service, or be named by it.
pub(crate) fn is_user_name(name: &str) -> bool {
    (1..=USER_NAME_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control)
}

/// Checks that a client that the service has allowed may act as `who`.
pub(crate) fn check_principal(
    who: &Identity,
    users: &Users,
    forbidden_super_users: &[String],
) -> Result<(), Rejection> {
    let name = who.user();
    // `*` stands for everyone in ACLs. The broker charges its own state to names in parentheses.
    let is_reserved = name == Identity::ANONYMOUS || name == "*" || name.starts_with('(');
    let mut super_users = forbidden_super_users.iter();
    if !is_user_name(name) || is_reserved {
        Err(Rejection::InvalidPrincipal)
    } else if users.contains(name) {
        Err(Rejection::LocalUser)
    } else if super_users.any(|super_user| super_user == who.principal()) {
        Err(Rejection::SuperUser)
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use highwater_metadata::settings::Protocol;

    use super::*;

    fn parse(status: u16, body: &str) -> Result<Decision, UnclearResponse> {
        let body = Secret::new(body.into());
        parse_response(&HookResponse { status, body }, Duration::from_secs(10))
    }

    #[test]
    fn a_password_that_is_not_plain_text_is_sent_in_base64() {
        let interface = Interface {
            protocol: Protocol::MqttWebSocket,
            listener: "WS".into(),
        };
        for (password, sent, encoding) in [
            (&b"p\"w"[..], r#"p\"w"#, "utf-8"),
            (b"", "", "utf-8"),
            (b"\xff\x01", "/wE=", "base64"),
            (b"a\0b", "YQBi", "base64"),
        ] {
            let request = HookRequest {
                user: "d1",
                password: Secret::new(password),
                client_id: "c",
                address: "::ffff:10.0.0.7".parse().unwrap(),
                interface: &interface,
            };
            let expected = format!(
                r#"{{"user":"d1","password":"{sent}","password_encoding":"{encoding}","client_id":"c","address":"10.0.0.7","protocol":"mqtt","listener":"WS"}}"#
            );
            assert_eq!(str::from_utf8(request.to_json().expose()), Ok(&*expected));
        }
    }

    #[test]
    fn a_response_allows_with_a_principal_and_an_expiry_or_denies() {
        let allow = |principal: Option<&str>, end_s: Option<u64>| Decision::Allow {
            principal: principal.map(Arc::from),
            expires_at: end_s.map(Duration::from_secs),
        };
        for (body, decision) in [
            (r#" {"allow": true}"#, allow(None, None)),
            (r#"{"allow":true,"principal":null}"#, allow(None, None)),
            (
                r#"{"allow":true,"principal":"p","expires_in":5}"#,
                allow(Some("p"), Some(15)),
            ),
            (
                r#"{"allow":true,"expires_in":9223372036854775807}"#,
                allow(None, Some(10 + u64::from(u32::MAX))),
            ),
            (r#"{"allow":false,"principal":"p"}"#, Decision::Deny),
            (r#"{"allow":true,"expires_in":0}"#, Decision::Deny),
            (r#"{"allow":true,"expires_in":-3}"#, Decision::Deny),
        ] {
            assert_eq!(parse(200, body), Ok(decision), "{body}");
        }
    }

    #[test]
    fn any_other_response_is_a_failure() {
        for status in [201, 204, 302, 401, 403, 500] {
            let parsed = parse(status, r#"{"allow":true}"#);
            assert_eq!(parsed, Err(UnclearResponse::Status(status)));
        }
        for body in [
            "",
            "true",
            "{}",
            "[true,null,null]",
            r#"{"allow":"true"}"#,
            r#"{"allow":1}"#,
            r#"{"allow":false,"allow":true}"#,
            r#"{"allow":true,"expires":5}"#,
            r#"{"allow":true,"expires_in":1.5}"#,
            r#"{"allow":true,"principal":7}"#,
            r#"{"allow":true}{"allow":false}"#,
        ] {
            assert_eq!(parse(200, body), Err(UnclearResponse::Body), "{body}");
        }
    }

    #[test]
    fn a_principal_is_a_user_name_that_is_not_reserved() {
        let check = |name: &str| {
            let who = Identity::new(name, [10, 0, 0, 7].into());
            check_principal(&who, &Users::default(), &["User:root".to_owned()])
        };
        assert_eq!(check("CN=dévice 1"), Ok(()));
        assert_eq!(check("root"), Err(Rejection::SuperUser));
        let long = "x".repeat(USER_NAME_BYTES_MAX + 1);
        for name in ["", "*", "ANONYMOUS", "(cluster)", "a\nb", &long] {
            assert_eq!(check(name), Err(Rejection::InvalidPrincipal), "{name}");
        }
    }
}
