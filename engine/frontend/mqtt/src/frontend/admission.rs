//! Limits how many requests of one kind a core works on, so that a fleet which reconnects at once
//! takes the memory of a few hundred requests.

use std::time::Duration;

use highwater_runtime::Runtime;
use highwater_runtime::task::{Semaphore, timeout};
use highwater_types::Principal;

/// Enough requests to share an fsync well.
const REQUESTS_MAX: usize = 128;
/// A request that takes longer stops counting: it waits for something that the others may not need,
/// such as an unavailable partition.
const COUNTED_MAX: Duration = Duration::from_millis(500);

/// Admits the waiting principals in turn, and the requests of each in the order of their arrival.
pub(crate) struct Admission(Semaphore);

impl Default for Admission {
    fn default() -> Self {
        Self(Semaphore::new(REQUESTS_MAX))
    }
}

impl Admission {
    /// Runs the future of `start`, which is created only when the request is admitted. It must not
    /// wait for the client.
    pub(crate) async fn run<T>(
        &self,
        runtime: &Runtime,
        principal: &Principal,
        start: impl AsyncFnOnce() -> T,
    ) -> T {
        let permit = self.0.acquire_for(principal).await;
        let mut request = Box::pin(start());
        if let Some(output) = timeout(runtime, COUNTED_MAX, &mut request).await {
            return output;
        }
        drop(permit);
        request.await
    }
}
