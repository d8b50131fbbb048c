//! Turns a failed S3 request into one sentence that says what to do.
//!
//! The messages of the server and of `object_store` are never shown: they may contain the access key id,
//! a signature or a token.

use std::error::Error;

use highwater_runtime::ObjectErrorKind;
use ureq::http::response::Parts;

use super::rejected;

pub(super) const KEY_SETTINGS: &str =
    "remote.storage.s3.access.key.id and remote.storage.s3.secret.access.key";
const ENDPOINT: &str = "remote.storage.s3.endpoint";

/// Why an HTTP request failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error("{}", describe(.0))]
    Transport(#[from] ureq::Error),
    #[error("{}", .code.clone().unwrap_or_else(|| format!("HTTP status {status}")))]
    Response {
        status: u16,
        /// S3's error code.
        code: Option<String>,
        /// The bucket's region, if the server names it.
        region: Option<String>,
        /// Whether the server demands a checksum of the body, as a bucket with Object Lock does.
        needs_checksum: bool,
    },
}

impl Failure {
    pub(super) fn of_response(head: &Parts, body: &str) -> Self {
        let element = |tag| body.split_once(tag)?.1.split('<').next();
        let header = head
            .headers
            .get("x-amz-bucket-region")
            .and_then(|it| it.to_str().ok());
        let [code, region] = [element("<Code>"), header.or(element("<Region>"))]
            .map(|text| text.filter(|it| is_name(it)).map(str::to_owned));
        Self::Response {
            status: head.status.as_u16(),
            code,
            region,
            // AWS has only the code InvalidRequest, and names the header in its message.
            needs_checksum: head.status == 400
                && ["Content-MD5", "MissingContentMD5"]
                    .iter()
                    .any(|it| body.contains(it)),
        }
    }

    fn within(error: &object_store::Error) -> Option<&Self> {
        std::iter::successors(error.source(), |it| (*it).source()).find_map(|it| it.downcast_ref())
    }
}

/// Whether `text` can be a region or an error code.
pub(super) fn is_name(text: &str) -> bool {
    (1..=64).contains(&text.len())
        && text
            .chars()
            .all(|it| it.is_ascii_alphanumeric() || "-_.".contains(it))
}

/// Whether a range starts at or after the end of its object.
pub(super) fn is_past_the_end(error: &object_store::Error) -> bool {
    matches!(
        Failure::within(error),
        Some(Failure::Response { status: 416, .. })
    )
}

/// Whether an upload would be accepted with a checksum.
pub(super) fn needs_checksum(error: &object_store::Error) -> bool {
    matches!(
        Failure::within(error),
        Some(Failure::Response {
            needs_checksum: true,
            ..
        })
    )
}

pub(super) fn no_credentials(error: &object_store::Error) -> ObjectErrorKind {
    let why = Failure::within(error).map_or("unreadable token".to_owned(), Failure::to_string);
    rejected(format!(
        "found no credentials, and no role of the instance or pod ({why}); set {KEY_SETTINGS}, or \
         AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
    ))
}

/// `is_renewal_failing` is whether the credentials of a role may have expired.
///
/// Source: the list of error codes in the Amazon S3 API reference.
pub(super) fn explain(error: &object_store::Error, is_renewal_failing: bool) -> ObjectErrorKind {
    let Some(failure) = Failure::within(error) else {
        return ObjectErrorKind::Unavailable(format!(
            "the request or the response is not valid for S3; check {ENDPOINT} and the access key id"
        ));
    };
    let (status, code, region) = match failure {
        Failure::Transport(error) => return explain_transport(error),
        Failure::Response {
            status,
            code,
            region,
            ..
        } => (status, code.as_deref().unwrap_or_default(), region),
    };
    rejected(match (status, code) {
        (404, "NoSuchKey") => return ObjectErrorKind::NotFound,
        (408 | 409 | 429 | 500 | 502.., _)
        | (_, "RequestTimeout" | "IncompleteBody" | "XAmzContentSHA256Mismatch") => {
            return ObjectErrorKind::Unavailable(format!(
                "the server is overloaded, full or failing ({failure}); check its status"
            ));
        }
        (403, _) | (_, "ExpiredToken" | "InvalidToken") if is_renewal_failing => {
            return ObjectErrorKind::Unavailable(format!(
                "the credentials of the role cannot be renewed ({failure}); check the credential \
                 service of the instance or pod"
            ));
        }
        (_, "KMS.ThrottlingException") => {
            return ObjectErrorKind::Unavailable("KMS is overloaded; check its quota".to_owned());
        }
        _ if code.starts_with("KMS.") => format!(
            "the KMS key cannot be used ({failure}); check remote.storage.s3.sse.kms.key.id and the \
             bucket's default key"
        ),
        (_, "NoSuchBucket" | "InvalidBucketName") => {
            "the bucket does not exist; create it, or correct the URL".to_owned()
        }
        (
            _,
            "PermanentRedirect"
            | "TemporaryRedirect"
            | "AuthorizationHeaderMalformed"
            | "IllegalLocationConstraintException"
            | "InvalidRegion",
        ) => {
            let region = region.as_deref().unwrap_or("that of the bucket");
            format!("the region is wrong ({failure}); set remote.storage.s3.region to {region}")
        }
        (_, "InvalidAccessKeyId" | "SignatureDoesNotMatch") => {
            format!("the credentials are wrong ({failure}); check the access key id and its secret")
        }
        (_, "ExpiredToken" | "InvalidToken") => {
            "the session token is invalid or has expired; renew it".to_owned()
        }
        (_, "RequestTimeTooSkewed") => {
            "this machine's clock differs from the server's; set it".to_owned()
        }
        (_, "InvalidObjectState") => {
            "the object is archived; restore it to a readable storage class".to_owned()
        }
        (401 | 403, _) => format!(
            "access is denied ({failure}); check the credentials, and allow them s3:GetObject, s3:PutObject, \
             s3:DeleteObject and s3:ListBucket. SSE-KMS also needs kms:GenerateDataKey and kms:Decrypt, \
             and some servers need remote.storage.s3.addressing.style=virtual"
        ),
        _ => format!(
            "the server rejected the request ({failure}); check that {ENDPOINT} is an S3 API"
        ),
    })
}

fn explain_transport(error: &ureq::Error) -> ObjectErrorKind {
    match crate::tls::tls_failure(error) {
        Some(rustls::Error::InvalidCertificate(why)) => rejected(format!(
            "the server's certificate is not trusted ({why}); check {ENDPOINT}, and install the CA \
             certificate or set SSL_CERT_FILE"
        )),
        Some(rustls::Error::InvalidMessage(_)) => rejected(format!(
            "the server does not use TLS; check the scheme of {ENDPOINT}"
        )),
        _ => ObjectErrorKind::Unavailable(format!(
            "the server is unreachable ({}); check {ENDPOINT} and the network",
            describe(error)
        )),
    }
}

/// The text of other errors may contain the URL, and so a web identity token.
fn describe(error: &ureq::Error) -> String {
    match error {
        ureq::Error::Io(error) => error.to_string(),
        ureq::Error::Timeout(_) => "timed out".to_owned(),
        ureq::Error::HostNotFound => "unknown host".to_owned(),
        ureq::Error::ConnectProxyFailed(_) => "the proxy failed".to_owned(),
        _ => "no valid HTTP response".to_owned(),
    }
}
