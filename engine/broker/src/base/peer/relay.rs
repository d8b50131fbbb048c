//! Connections through a third node, for two brokers whose link has failed (ADR 56).
//!
//! ```text
//!  from                    relay                     to
//!  handshake   <------>
//!  route       ------->    handshake   <------>
//!                          route       ------->
//!              <-----------------------------------  route
//!  frames      <---------------------------------->  frames
//! ```
//! The relay copies bytes and keeps no state, so calls have the same order and errors as on a direct
//! connection.

use highwater_protocol_peer::{Frame, Route};
use highwater_runtime::task::timeout;
use highwater_runtime::{NetError, Runtime, Writer};
use highwater_types::BrokerId;

use super::Identity;
use super::dial::{DIAL_LIMIT, Dialed, dial};
use super::input::Input;
use super::keepalive::SILENCE_MAX;
use super::run::either;

/// Connects to `to` through the node `relay` at `address`. Returns `None` if either link fails.
pub(super) async fn dial_through(
    runtime: &Runtime,
    me: &Identity,
    (relay, address): (BrokerId, &str),
    to: BrokerId,
) -> Option<Dialed> {
    let dialed = dial(runtime, me, address, Some(relay), DIAL_LIMIT.get());
    confirm(runtime, me, dialed.await.ok()?, to).await
}

/// Returns `dialed` once a route has reached `to` over it, and has come back.
pub(super) async fn confirm(
    runtime: &Runtime,
    me: &Identity,
    mut dialed: Dialed,
    to: BrokerId,
) -> Option<Dialed> {
    let route = Route {
        from: me.node,
        incarnation: me.incarnation,
        to,
    };
    let confirmed = async {
        send_route(&mut dialed.output, &route).await.ok()?;
        loop {
            let frame = dialed.input.frame(|| {}).await.ok()?;
            match Frame::decode(frame).ok()? {
                Frame::Ping => {}
                frame => return (frame == Frame::Route(route)).then_some(()),
            }
        }
    };
    timeout(runtime, DIAL_LIMIT.get(), confirmed).await??;
    Some(dialed)
}

/// Copies bytes between the accepted connection and the `onward` one, to `route.to`, until either fails.
pub(super) async fn relay(
    runtime: &Runtime,
    route: &Route,
    (mut input, mut output): (Input, Writer),
    mut onward: Dialed,
) {
    if send_route(&mut onward.output, route).await.is_ok() {
        let requests = copy(runtime, &mut input, &mut onward.output);
        either(copy(runtime, &mut onward.input, &mut output), requests).await;
    }
}

async fn send_route(output: &mut Writer, route: &Route) -> Result<(), NetError> {
    output.write_all(&mut Frame::encode_route(route)).await
}

/// Both ends send pings, so a connection that is silent for longer than they tolerate is dead.
async fn copy(runtime: &Runtime, input: &mut Input, output: &mut Writer) -> Option<()> {
    loop {
        let bytes = timeout(runtime, SILENCE_MAX, input.chunk()).await?.ok()?;
        output.write_all(&mut vec![bytes]).await.ok()?;
    }
}
