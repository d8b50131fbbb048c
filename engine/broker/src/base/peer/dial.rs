//! Opens a peer connection: TCP connect, then the handshake.

use std::time::Duration;

use highwater_protocol_peer::Hello;
use highwater_runtime::task::timeout;
use highwater_runtime::{NetError, Runtime, Writer};
use highwater_types::{BrokerId, Knob};

use super::handshake::{self, Failed, is_loopback_address};
use super::input::Input;
use super::{HandshakeError, Identity, PeerError};

/// The limit for each step of opening a shared connection.
pub(super) const DIAL_LIMIT: Knob<Duration> = Knob::new("peer.dial.ms", Duration::from_secs(3));

/// An authenticated connection to another node.
pub(super) struct Dialed {
    pub input: Input,
    pub output: Writer,
    /// The other node's hello.
    pub hello: Hello,
}

/// Connects to `address`. `limit` applies to each step, including the handshake. If `expected` is given, any other node is rejected.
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
        let hello = handshake::connect(runtime, me, expected, &mut input, &mut output);
        let hello = timeout(runtime, limit, hello).await;
        let hello = hello.ok_or(NetError::TimedOut)??;
        Ok(Dialed {
            input,
            output,
            hello,
        })
    };
    let dialed = dialed.await;
    let address = address.to_owned();
    match dialed {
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
