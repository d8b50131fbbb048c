//! The handlers of the JSON API, which `docs/http.md` specifies.

pub(crate) mod session;
