//! Client connections and their quotas.

pub(crate) mod accepted;
pub(crate) mod connections;
pub(crate) mod proxy_protocol;
pub(crate) mod quotas;
pub(crate) mod switched;
