//! The network and the timer of a client's machine.

use std::rc::Rc;
use std::time::Duration;

use highwater_runtime::task::{Either, LocalBoxFuture, select_biased};
use highwater_runtime::{NetBackend, Reader, Writer};
use highwater_sim_runtime::{SimNet, TestRuntime};

use crate::ClientError;

/// Opens the connections of a client, and times their operations.
#[derive(Clone)]
pub struct Connector {
    net: SimNet,
    sleep: Rc<dyn Fn(Duration) -> LocalBoxFuture<'static, ()>>,
}

impl Connector {
    /// Connects from the machine of `net`, and uses `sleep` for timeouts.
    pub fn new(
        net: SimNet,
        sleep: impl Fn(Duration) -> LocalBoxFuture<'static, ()> + 'static,
    ) -> Self {
        let sleep = Rc::new(sleep);
        Self { net, sleep }
    }

    /// Connects from the machine of `runtime`.
    pub fn of(runtime: &TestRuntime) -> Self {
        let handle = runtime.handle();
        Self::new(runtime.sim_net().clone(), move |limit| handle.sleep(limit))
    }

    pub(crate) async fn connect(
        &self,
        address: &str,
        limit: Duration,
    ) -> Result<(Reader, Writer), ClientError> {
        let connected = self.net.connect(address, limit).await;
        connected.map_err(ClientError::Net)
    }

    /// Runs `operation` for at most `limit`.
    pub(crate) async fn within<T>(
        &self,
        limit: Duration,
        operation: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        match select_biased(operation, (self.sleep)(limit)).await {
            Either::First(result) => result,
            Either::Second(()) => Err(ClientError::TimedOut),
        }
    }
}
