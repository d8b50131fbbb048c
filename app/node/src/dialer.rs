//! Opens the connections of MQTT bridges and of links. A bridge's files are read at each attempt, so
//! a renewed certificate or password needs no restart.

use std::io::Read;
use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::bridges::BridgeDefinition;
use highwater_real_runtime::connect_external;
use highwater_real_runtime::tls::{self, TlsClient};
use highwater_runtime::task::LocalBoxFuture;
use highwater_runtime::{NetError, NetFuture, Reader, Writer};
use highwater_server::{BridgeDialer, Dialed, Dialer, TokenError};
use highwater_truststore::Truststore;
use highwater_types::{LinkSasl, LinkTls, Secret};

use crate::link_tokens::LinkTokens;

const SETTING: &str = "mqtt.bridges";

/// Connects on the host's network, without the certificates of the cluster.
#[derive(Clone)]
pub(crate) struct HostDialer {
    /// `mqtt.bridge.files.dir`.
    pub(crate) files_dir: Option<String>,
    pub(crate) tokens: Arc<LinkTokens>,
}

impl BridgeDialer for HostDialer {
    fn dial<'a>(&'a self, bridge: &'a BridgeDefinition, limit: Duration) -> NetFuture<'a, Dialed> {
        let (this, own) = (self.clone(), bridge.clone());
        Box::pin(async move {
            let files = tokio::task::spawn_blocking(move || (this.tls(&own), this.password(&own)));
            let (tls, password) = files.await.map_err(failed)?;
            let password = password?;
            let (reader, writer) = connect(&bridge.address, tls?, limit).await?;
            Ok((reader, writer, password))
        })
    }
}

impl Dialer for HostDialer {
    fn dial<'a>(
        &'a self,
        address: &'a str,
        tls: Option<&'a LinkTls>,
        limit: Duration,
    ) -> NetFuture<'a, (Reader, Writer)> {
        Box::pin(async move {
            let Some(tls) = tls.cloned() else {
                return connect(address, None, limit).await;
            };
            let tls = tokio::task::spawn_blocking(move || TlsClient::for_link(&tls));
            connect(address, Some(tls.await.map_err(failed)??), limit).await
        })
    }

    fn explain_tls(&self, error: &NetError) -> Option<String> {
        TlsClient::link_failure(error).map(str::to_owned)
    }

    fn token<'a>(&'a self, sasl: &'a LinkSasl) -> LocalBoxFuture<'a, Result<Secret, TokenError>> {
        Box::pin(self.tokens.get(sasl))
    }
}

impl HostDialer {
    fn path(&self, name: Option<&String>) -> Result<Option<String>, NetError> {
        match (name, &self.files_dir) {
            (None, _) => Ok(None),
            (Some(name), Some(dir)) => Ok(Some(format!("{dir}/{name}"))),
            (Some(name), None) => Err(failed(format!(
                "set mqtt.bridge.files.dir to the directory of {name}"
            ))),
        }
    }

    fn tls(&self, bridge: &BridgeDefinition) -> Result<Option<TlsClient>, NetError> {
        if !bridge.has_tls {
            return Ok(None);
        }
        let truststore = match self.path(bridge.ca_file.as_ref())? {
            Some(path) => {
                tls::read_truststore(SETTING, &path, Truststore::default()).map_err(failed)?
            }
            None => Truststore::system(),
        };
        let (chain, key) = (
            self.path(bridge.cert_file.as_ref())?,
            self.path(bridge.key_file.as_ref())?,
        );
        let own = chain
            .as_deref()
            .map(|chain| (chain, key.as_deref().unwrap_or(chain)));
        TlsClient::new(truststore, SETTING, own, bridge.tls, bridge.alpn.as_deref()).map(Some)
    }

    /// The content of the password file, without final line breaks. MQTT allows 65,535 bytes.
    fn password(&self, bridge: &BridgeDefinition) -> Result<Option<Secret<Vec<u8>>>, NetError> {
        let Some(path) = self.path(bridge.password_file.as_ref())? else {
            return Ok(None);
        };
        let mut password = Vec::new();
        let read = std::fs::File::open(&path)
            .and_then(|it| it.take(u16::MAX.into()).read_to_end(&mut password));
        read.map_err(|error| failed(format!("cannot read {path} ({SETTING}): {error}")))?;
        let mut password = highwater_text::without_mark(password);
        while password.pop_if(|it| b"\r\n".contains(it)).is_some() {}
        Ok(Some(Secret::new(password)))
    }
}

async fn connect(
    address: &str,
    tls: Option<TlsClient>,
    limit: Duration,
) -> Result<(Reader, Writer), NetError> {
    match tls {
        Some(tls) => tls.connect(address, limit).await,
        None => connect_external(address, limit).await,
    }
}

fn failed(why: impl ToString) -> NetError {
    NetError::Failed(why.to_string())
}
