//! Test fixtures: machines with one node each, and a scripted service.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use highwater_protocol_peer::{Call, Notice, PeerRejection, Reply};
use highwater_runtime::Lock;
use highwater_sim_runtime::TestRuntime;
use highwater_types::BrokerId;

use super::super::{Caller, Identity, Peers, Secret, Service, serve};

/// A timeout that no test should reach.
pub(super) const LONG: Duration = Duration::from_secs(300);

pub(super) const TWO: BrokerId = BrokerId(2);

pub(super) const TWO_AT: &str = "10.0.0.2:9093";

/// Node `node` on the machine of `runtime`, with the secret that all nodes share.
pub(super) fn identity(runtime: &TestRuntime, node: u32) -> Identity {
    Identity {
        node: BrokerId(node),
        incarnation: runtime.incarnation(),
        secret: Secret::new(b"everybody's"),
        cluster: Arc::default(),
        is_expected_member: Arc::default(),
    }
}

/// A service that handles [`Call::Forward`] as scripted in its `client` field, and records its
/// events.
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
            serve(runtime.handle(), me, listener, Arc::clone(&service)),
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
    fn call(self: &Arc<Self>, from: &Caller, call: Call) -> impl Future<Output = Reply> + 'static {
        let (service, node) = (Arc::clone(self), from.node);
        async move {
            let Call::Forward { client, frame, .. } = call else {
                service.see(format!("{node} asks {call:?}"));
                return Reply::Rejected(PeerRejection::NotController(None));
            };
            service.see(format!("{client} {}", frame.len()));
            match client.split_once(' ') {
                Some(("after", ms)) => {
                    let ms = ms.parse().expect("a test gives a number");
                    service.runtime.sleep(Duration::from_millis(ms)).await;
                }
                Some(("bytes", len)) => {
                    return Reply::Forwarded(vec![0; len.parse().expect("a number")].into());
                }
                _ if client == "never" => pending().await,
                _ => {}
            }
            Reply::Forwarded(frame)
        }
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
pub(super) fn ask(what: &str, frame: &'static [u8]) -> Call {
    Call::Forward {
        user: "ann".to_owned(),
        is_exempt: false,
        client: what.to_owned(),
        listener: String::new(),
        frame: Bytes::from_static(frame),
    }
}

/// The response of a [`TestService`].
pub(super) fn response(frame: &'static [u8]) -> Reply {
    Reply::Forwarded(Bytes::from_static(frame))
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
