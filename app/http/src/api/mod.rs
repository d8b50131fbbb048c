//! The handlers of the JSON API, which `docs/users/http.md` specifies.

pub(crate) mod admin;
pub(crate) mod cluster;
pub(crate) mod groups;
pub(crate) mod mqtt;
pub(crate) mod records;
pub(crate) mod session;
pub(crate) mod topics;
