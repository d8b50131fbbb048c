//! Opens a peer connection: TCP connect, then the handshake.

use std::time::Duration;

use highwater_protocol_peer::Hello;
use highwater_runtime::task::timeout;
use highwater_runtime::{NetError, Runtime, Writer};
use highwater_types::BrokerId;

use super::handshake::{self, Failed, is_loopback_address};
use super::input::Input;
use super::{HandshakeError, Identity, PeerError};

/// An authenticated connection to another node.
pub(super) struct Dialed {
    pub input: Input,
    pub output: Writer,
    /// The other node's hello.
    pub hello: Hello,
}

/// Connects to `address` within `limit`. If `expected` is given, any other node is rejected.
///
/// # Errors
/// [`PeerError::Unreachable`] and [`PeerError::Rejected`].
pub(super) async fn dial(
    runtime: &Runtime,
    me: &Identity,
    address: &str,
    expected: Option<BrokerId>,
    limit: Duration,
) -> Result<Dialed, PeerError> {
    let dialed = async {
        if me.secret.is_none() && !is_loopback_address(address) {
            return Err(Failed::Rejected(HandshakeError::NeedsSecret));
        }
        let (reader, mut output) = runtime.net().connect(address, limit).await?;
        let mut input = Input::new(reader);
        let hello = handshake::connect(runtime, me, expected, &mut input, &mut output).await?;
        Ok(Dialed {
            input,
            output,
            hello,
        })
    };
    let dialed = timeout(runtime, limit, dialed).await;
    let address = address.to_owned();
    match dialed.unwrap_or(Err(Failed::Net(NetError::TimedOut))) {
        Ok(dialed) => Ok(dialed),
        Err(Failed::Net(reason)) => {
            if reason == NetError::TimedOut {
                runtime.mark("peer.connect-timeout");
            }
            Err(PeerError::Unreachable { address, reason })
        }
        Err(Failed::Rejected(reason)) => Err(PeerError::Rejected { address, reason }),
    }
}
