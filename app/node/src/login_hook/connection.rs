//! One HTTP/1.1 connection to the service of the login hook. `ureq-proto` has the protocol.

use bytes::{Buf, Bytes, BytesMut};
use highwater_broker::HookResponse;
use highwater_runtime::task::{Either, select_biased};
use highwater_runtime::{NetError, Reader, Writer};
use highwater_types::Secret;
use ureq_proto::client::state::{RecvBody, RecvResponse};
use ureq_proto::client::{Call, RecvBodyResult, RecvResponseResult, SendRequestResult};
use ureq_proto::http::Request;

/// The most bytes that are read for one response, with its headers and chunk sizes.
const RESPONSE_BYTES_MAX: usize = 32 << 10;

/// Buffer space for one read. Most responses are smaller.
const READ_BYTES: usize = 1 << 10;

/// Why a call has no complete response. No text quotes the request or the response.
#[derive(Debug, thiserror::Error)]
pub(super) enum CallError {
    #[error("cannot connect: {0}")]
    Connect(NetError),
    #[error("the service closed the connection without a response")]
    NoResponse,
    #[error("the connection ended within the response")]
    Incomplete,
    #[error("the response is too large")]
    TooLarge,
    #[error("the response is not valid HTTP/1.1")]
    Invalid,
}

/// After any error, the connection must not be used again.
pub(super) struct Connection {
    reader: Reader,
    writer: Writer,
    input: BytesMut,
    /// The bytes that were read for the current response.
    received_len: usize,
}

impl Connection {
    pub(super) fn new((reader, writer): (Reader, Writer)) -> Self {
        Self {
            reader,
            writer,
            input: BytesMut::new(),
            received_len: 0,
        }
    }

    /// Whether the service has neither closed the idle connection nor sent more than its response.
    /// Such bytes would pass for the decision on the next login. Does not wait.
    pub(super) async fn is_silent(&mut self) -> bool {
        self.input.is_empty()
            && matches!(
                select_biased(self.fill(), async {}).await,
                Either::Second(())
            )
    }

    /// Sends `request` with `body`. Also returns whether the connection can serve another call.
    pub(super) async fn call(
        &mut self,
        request: Request<()>,
        body: &[u8],
    ) -> Result<(HookResponse, bool), CallError> {
        let (mut call, bytes) = encode(request, body).expect("the request was checked at startup");
        self.received_len = 0;
        let written = self.writer.write_all(&mut vec![bytes]).await;
        written.map_err(|_| CallError::NoResponse)?;
        let status = loop {
            let parsed = call.try_response(&self.input, false);
            let (len, head) = parsed.map_err(|_| CallError::Invalid)?;
            self.input.advance(len);
            match head {
                Some(head) => break head.status().as_u16(),
                None if len > 0 || self.fill().await? => {}
                None if self.received_len == 0 => return Err(CallError::NoResponse),
                None => return Err(CallError::Incomplete),
            }
        };
        let (body, is_reusable) = match call.proceed() {
            Some(RecvResponseResult::RecvBody(call)) if status == 200 => {
                self.read_body(call).await?
            }
            // No other response has a decision. A redirect is not followed.
            _ => (Vec::new(), false),
        };
        let body = Secret::new(body);
        Ok((HookResponse { status, body }, is_reusable))
    }

    async fn read_body(&mut self, mut call: Call<RecvBody>) -> Result<(Vec<u8>, bool), CallError> {
        let ends_with_stream = matches!(call.body_mode(), ureq_proto::BodyMode::CloseDelimited);
        let (mut body, mut body_len) = (vec![0; HookResponse::BODY_BYTES_MAX + 1], 0);
        while ends_with_stream || !call.can_proceed() {
            let read = call.read(&self.input, &mut body[body_len..]);
            let (input_len, output_len) = read.map_err(|_| CallError::Invalid)?;
            self.input.advance(input_len);
            body_len += output_len;
            if body_len > HookResponse::BODY_BYTES_MAX {
                return Err(CallError::TooLarge);
            }
            if input_len == 0 && !self.fill().await? {
                break;
            }
        }
        body.truncate(body_len);
        match call.proceed() {
            Some(RecvBodyResult::Cleanup(call)) => Ok((body, !call.must_close_connection())),
            _ => Err(CallError::Incomplete),
        }
    }

    /// Reads once. Returns false if the connection has ended.
    async fn fill(&mut self) -> Result<bool, CallError> {
        if self.received_len >= RESPONSE_BYTES_MAX {
            return Err(CallError::TooLarge);
        }
        self.input.reserve(READ_BYTES);
        let len = self.reader.read(&mut self.input).await.unwrap_or(0);
        self.received_len += len;
        Ok(len > 0)
    }
}

/// The bytes of `request`, whose `Content-Length` is that of `body`. `None` if it is invalid.
pub(super) fn encode(request: Request<()>, body: &[u8]) -> Option<(Call<RecvResponse>, Bytes)> {
    let values_len: usize = request.headers().values().map(|value| value.len()).sum();
    // The rest is for the method, the version and the names of the headers.
    let mut bytes = vec![0; 2 * request.uri().to_string().len() + values_len + 256];
    let mut call = Call::new(request).ok()?.proceed();
    let head_len = call.write(&mut bytes).ok()?;
    let SendRequestResult::SendBody(mut call) = call.proceed().ok()?? else {
        return None;
    };
    bytes.truncate(head_len);
    bytes.extend_from_slice(body);
    call.consume_direct_write(body.len()).ok()?;
    Some((call.proceed()?, bytes.into()))
}
