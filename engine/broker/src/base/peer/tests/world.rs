//! Test fixtures: machines with one node each, and a scripted service.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use highwater_protocol_peer::{AnyResponse, EncodedRequest, Notice, Pending, Response, message};
use highwater_runtime::Lock;
use highwater_sim_runtime::TestRuntime;
use highwater_types::BrokerId;

use super::super::{Caller, ClusterSecret, Identity, Peers, Service, serve};

/// A timeout that no test should reach.
pub(super) const LONG: Duration = Duration::from_secs(300);

pub(super) const TWO: BrokerId = BrokerId(2);

pub(super) const TWO_AT: &str = "10.0.0.2:9093";

/// Node `node` on the machine of `runtime`, with the secret that all nodes share.
pub(super) fn identity(runtime: &TestRuntime, node: u32) -> Identity {
    Identity {
        node: BrokerId(node),
        incarnation: runtime.incarnation(),
        secret: ClusterSecret::new(&["everybody's"]),
        cluster: Arc::default(),
        is_expected_member: Arc::default(),
    }
}

message! {
    /// The response is `body`, unless `script` asks for another.
    key 999, version 1: Scripted {
        pub script: String,
        pub body: Bytes,
    } -> Bytes;
}

/// A service that handles [`Scripted`] requests, and records its events.
pub(super) struct TestService {
    runtime: TestRuntime,
    seen: Lock<Vec<String>>,
}

impl TestService {
    /// Serves `me` at port 9093 of the machine of `runtime`.
    pub(super) async fn open(runtime: &TestRuntime, me: Identity) -> Arc<Self> {
        let service = Arc::new(Self {
            runtime: runtime.clone(),
            seen: Lock::default(),
        });
        let listener = runtime.net().listen("0.0.0.0:9093").await;
        let listener = listener.expect("the port is free");
        runtime.spawn(
            "serve",
            serve(
                runtime.handle(),
                me,
                listener,
                std::sync::Weak::new(),
                Arc::clone(&service),
                highwater_runtime::LimitMonitor::new(&runtime.handle(), Default::default()),
            ),
        );
        service
    }

    fn see(&self, what: impl Into<String>) {
        self.seen.lock().push(what.into());
    }

    /// Returns the events since the last call.
    pub(super) fn seen(&self) -> Vec<String> {
        std::mem::take(&mut *self.seen.lock())
    }
}

impl Service for TestService {
    fn call(self: &Arc<Self>, from: &Caller, request: EncodedRequest) -> Pending<AnyResponse> {
        let (service, node, key) = (Arc::clone(self), from.node, request.key);
        Box::pin(async move {
            let unknown = |_: &_| service.see(format!("{node} sends request {key}"));
            let Scripted { script, mut body } = request.decode().inspect_err(unknown)?;
            service.see(format!("{script} {}", body.len()));
            match script.split_once(' ') {
                Some(("after", ms)) => {
                    let ms = ms.parse().expect("a test gives a number");
                    service.runtime.sleep(Duration::from_millis(ms)).await;
                }
                Some(("bytes", len)) => body = vec![0; len.parse().expect("a number")].into(),
                _ if script == "never" => pending().await,
                _ if script == "malformed" => return Ok(Box::new(7_u8) as _),
                _ => {}
            }
            Ok(Box::new(body) as _)
        })
    }

    fn notice(self: &Arc<Self>, _: &Caller, notice: Notice) {
        let Notice::Quorum(text) = notice else {
            return self.see("progress");
        };
        self.see(String::from_utf8_lossy(&text));
    }

    fn disconnected(self: &Arc<Self>, from: &Caller) {
        self.see(format!("{} is gone", from.node));
    }
}

/// A scripted call for a [`TestService`].
pub(super) fn ask(script: &str, body: &'static [u8]) -> Scripted {
    Scripted {
        script: script.to_owned(),
        body: Bytes::from_static(body),
    }
}

/// The response of a [`TestService`].
pub(super) fn response(frame: &'static [u8]) -> Response<Scripted> {
    Ok(Bytes::from_static(frame))
}

/// Node 1, and node 2 that listens at an address that node 1 knows.
pub(super) struct Pair {
    pub one: TestRuntime,
    pub two: TestRuntime,
    pub peers: Arc<Peers>,
    pub service: Arc<TestService>,
}

impl Pair {
    pub(super) fn new(seed: u64) -> Self {
        let one = TestRuntime::new(seed);
        let two = one.machine(2);
        let service = one.block_on(TestService::open(&two, identity(&two, 2)));
        let peers = Peers::new(one.handle(), identity(&one, 1));
        peers.set_address(TWO, TWO_AT);
        Self {
            one,
            two,
            peers,
            service,
        }
    }
}
