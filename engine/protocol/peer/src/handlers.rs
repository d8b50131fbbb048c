//! Finds the handler of a request by its key and version.

use std::any::Any;
use std::collections::BTreeMap;
use std::future::ready;
use std::pin::Pin;
use std::sync::Arc;

use highwater_types::BrokerId;

use crate::{AnyResponse, EncodedRequest, PeerRejection, Request, Response};

/// A response in progress. It runs on the core that received the request.
pub type Pending<T> = Pin<Box<dyn Future<Output = T>>>;

/// Identifies an inbound connection and the node that opened it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Caller {
    /// The node id.
    pub node: BrokerId,
    /// The node's incarnation id.
    pub incarnation: u64,
    /// Unique for every connection; 0 if a node calls itself.
    pub connection: u64,
}

/// The requests that a broker supports, each with its handler. Shared by all cores.
///
/// A handler's future runs to its first await before the next request of the same connection starts.
#[derive(Default)]
pub struct Handlers(BTreeMap<(u16, u16), Box<dyn AnyHandler>>);

struct Handler<R: Request>(Box<dyn Fn(Caller, R) -> Pending<Response<R>> + Send + Sync>);

trait AnyHandler: Any + Send + Sync {
    fn call_encoded(&self, from: Caller, request: EncodedRequest) -> Pending<AnyResponse>;
}

impl<R: Request> AnyHandler for Handler<R> {
    fn call_encoded(&self, from: Caller, request: EncodedRequest) -> Pending<AnyResponse> {
        let response = request.decode().map(|request| self.0(from, request));
        Box::pin(async move { Ok(Box::new(response?.await?) as _) })
    }
}

impl Handlers {
    /// Lets `service` handle the request `R`. The table refers to `service` weakly, because services
    /// own the broker that owns the table.
    ///
    /// # Panics
    /// If the key and the version of `R` already have a handler.
    pub fn add<S, R, H>(&mut self, service: &Arc<S>, handle: H)
    where
        S: Send + Sync + 'static,
        R: Request,
        H: AsyncFn(Arc<S>, Caller, R) -> Response<R> + Copy + Send + Sync + 'static,
    {
        let service = Arc::downgrade(service);
        let handler = Handler::<R>(Box::new(move |from, request| match service.upgrade() {
            Some(service) => Box::pin(async move { handle(service, from, request).await }),
            None => Box::pin(ready(Err(PeerRejection::unavailable(
                "the broker is stopping",
            )))),
        }));
        let earlier = self.0.insert((R::KEY, R::VERSION), Box::new(handler));
        assert!(earlier.is_none(), "request {} has two handlers", R::KEY);
    }

    /// Handles a request of the local broker, without encoding it.
    pub fn call<R: Request>(&self, from: Caller, request: R) -> Pending<Response<R>> {
        let Some(handler) = self.0.get(&(R::KEY, R::VERSION)) else {
            return Box::pin(ready(Err(PeerRejection::Unsupported)));
        };
        let handler: Option<&Handler<R>> = (&**handler as &dyn Any).downcast_ref();
        handler.expect("a key and version belong to one type").0(from, request)
    }

    /// Handles a request from the network. An unknown or malformed request is rejected.
    pub fn call_encoded(&self, from: Caller, request: EncodedRequest) -> Pending<AnyResponse> {
        match self.0.get(&(request.key, request.version)) {
            Some(handler) => handler.call_encoded(from, request),
            None => Box::pin(ready(Err(PeerRejection::Unsupported))),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Poll, Waker};

    use bytes::Bytes;
    use highwater_codec::Output;

    use super::*;

    crate::message! {
        key 900, version 1: Double(pub u8) -> u8;
        key 900, version 2: Multiply(pub (u8, u8)) -> u8;
        key 901, version 1: Unknown {} -> ();
    }

    const FROM: Caller = Caller {
        node: BrokerId(1),
        incarnation: 1,
        connection: 1,
    };

    fn now<T>(mut pending: Pending<T>) -> T {
        match pending
            .as_mut()
            .poll(&mut Context::from_waker(Waker::noop()))
        {
            Poll::Ready(response) => response,
            Poll::Pending => panic!("no handler waits"),
        }
    }

    fn handlers(service: &Arc<u8>) -> Handlers {
        let mut handlers = Handlers::default();
        handlers.add(service, async |by, _, it: Double| Ok(*by * it.0));
        handlers.add(service, async |_, _, Multiply((a, b))| Ok(a * b));
        handlers
    }

    #[test]
    fn each_version_has_its_own_handler_and_other_requests_are_rejected() {
        let service = Arc::new(2);
        let handlers = handlers(&service);
        let call = |key, version, body: &'static [u8]| {
            let body = Bytes::from_static(body);
            let response = now(handlers.call_encoded(FROM, EncodedRequest { key, version, body }))?;
            let mut out = Output::new();
            response.encode(&mut out);
            Ok(out.into_parts().concat())
        };
        assert_eq!(call(900, 1, &[4]), Ok(vec![8]));
        assert_eq!(call(900, 2, &[4, 3]), Ok(vec![12]));
        assert_eq!(call(900, 3, &[4, 3]), Err(PeerRejection::Unsupported));
        assert_eq!(call(901, 1, &[]), Err(PeerRejection::Unsupported));
        let malformed = call(900, 1, &[4, 3]);
        assert!(matches!(malformed, Err(PeerRejection::Impossible(_))));
        assert_eq!(now(handlers.call(FROM, Double(5))), Ok(10));
        let unknown = now(handlers.call(FROM, Unknown {}));
        assert_eq!(unknown, Err(PeerRejection::Unsupported));
    }

    #[test]
    fn the_table_does_not_keep_a_service_alive() {
        let handlers = handlers(&Arc::new(2));
        let response = now(handlers.call(FROM, Double(5)));
        assert!(matches!(response, Err(PeerRejection::Unavailable(_))));
    }

    #[test]
    #[should_panic(expected = "two handlers")]
    fn a_request_has_one_handler() {
        let service = Arc::new(2);
        handlers(&service).add(&service, async |_, _, it: Double| Ok(it.0));
    }
}
