//! The errors of the REST API. Source: Confluent's "Schema Registry API Reference".

use serde_json::json;

/// The first three digits of each are the HTTP status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Code {
    BadRequest = 400,
    NoSuchPath = 404,
    Incompatible = 409,
    Denied = 40301,
    NoSuchSubject = 40401,
    NoSuchVersion = 40402,
    NoSuchSchema = 40403,
    SubjectSoftDeleted = 40404,
    SubjectNotSoftDeleted = 40405,
    VersionSoftDeleted = 40406,
    VersionNotSoftDeleted = 40407,
    NoSubjectConfig = 40408,
    NoSubjectMode = 40409,
    InvalidSchema = 42201,
    InvalidVersion = 42202,
    InvalidCompatibility = 42203,
    InvalidMode = 42204,
    NotPermitted = 42205,
    StillReferenced = 42206,
    InvalidSubject = 42208,
    /// A change may or may not be stored.
    OutcomeUnknown = 50002,
    Unavailable = 50301,
}

/// A request has failed. The message consists of whole sentences.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Error {
    pub(crate) code: Code,
    pub(crate) message: String,
}

pub(crate) type Result<T> = std::result::Result<T, Error>;

impl Code {
    pub(crate) fn because(self, message: impl Into<String>) -> Error {
        Error {
            code: self,
            message: message.into(),
        }
    }

    pub(crate) fn status(self) -> u16 {
        let code = self as u16;
        if code > 999 { code / 100 } else { code }
    }
}

/// The body of a response with an error.
#[must_use]
pub fn error_body(code: u16, message: &str) -> Vec<u8> {
    let body = json!({"error_code": code, "message": message});
    body.to_string().into_bytes()
}
