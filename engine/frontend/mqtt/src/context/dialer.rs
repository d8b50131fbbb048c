//! How a bridge reaches the remote broker. The engine has neither TLS nor files outside its data
//! directory, so the program supplies both.

use std::time::Duration;

use highwater_metadata::bridges::BridgeDefinition;
use highwater_protocol_admin::links::{CommandsState, LinkProblem};
use highwater_runtime::task::LocalBoxFuture;
use highwater_runtime::{Net, NetError, NetFuture, Reader, Writer};
use highwater_types::LinkId;

/// The halves of a connection, and the password for its CONNECT.
pub type Dialed = (Reader, Writer, Option<highwater_types::Secret<Vec<u8>>>);

/// Opens the connections of bridges.
pub trait BridgeDialer: Send + Sync + 'static {
    /// Reads the files of `bridge`, and connects to its address within `limit`.
    ///
    /// # Errors
    /// [`NetError`], which is logged. The bridge tries again after a backoff.
    fn dial<'a>(&'a self, bridge: &'a BridgeDefinition, limit: Duration) -> NetFuture<'a, Dialed>;
}

/// Connects the bridges that take the commands of links.
pub trait LinkConnector: Send + Sync + 'static {
    /// Logs in to the other cluster of `link`, and returns a connection that expects a CONNECT.
    fn connect(&self, link: LinkId) -> LocalBoxFuture<'_, Result<(Reader, Writer), LinkProblem>>;

    /// Shows `state` in the status of `link`.
    fn set_state(&self, link: LinkId, state: CommandsState);
}

/// The default, which the simulator uses.
impl BridgeDialer for Net {
    fn dial<'a>(&'a self, bridge: &'a BridgeDefinition, limit: Duration) -> NetFuture<'a, Dialed> {
        Box::pin(async move {
            if bridge.has_tls || bridge.password_file.is_some() {
                return Err(NetError::Failed(
                    "this runtime has neither TLS nor password files".into(),
                ));
            }
            let (reader, writer) = self.connect(&bridge.address, limit).await?;
            Ok((reader, writer, None))
        })
    }
}
