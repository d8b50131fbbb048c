//! A connection that one front end passes to another, after its login.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::acl::Identity;
use highwater_runtime::task::LocalBoxFuture;
use highwater_runtime::{Reader, Writer};

use crate::clients::accepted::Accepted;
use crate::clients::connections::ClientConnection;

/// A link's connection, which continues with another protocol. Nothing of that was read yet.
pub struct Switched {
    /// The input.
    pub reader: Reader,
    /// The output.
    pub writer: Writer,
    /// The client, and the listener of the first protocol.
    pub accepted: Accepted,
    /// The entry in the registry of connections, which has the login.
    pub entry: Arc<ClientConnection>,
    /// Who has logged in.
    pub identity: Identity,
    /// When that login expires, on the monotonic clock.
    pub login_end: Option<Duration>,
}

/// Serves such a connection on the calling core until it ends.
pub type ServeSwitched = Rc<dyn Fn(Switched) -> LocalBoxFuture<'static, ()>>;
