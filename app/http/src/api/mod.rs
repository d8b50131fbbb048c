//! The handlers of the JSON API, which `docs/users/http.md` specifies.

pub(crate) mod admin;
pub(crate) mod cluster;
mod decoding;
pub(crate) mod groups;
pub(crate) mod history;
pub(crate) mod mqtt;
pub(crate) mod records;
pub(crate) mod registry;
pub(crate) mod session;
pub(crate) mod topics;
