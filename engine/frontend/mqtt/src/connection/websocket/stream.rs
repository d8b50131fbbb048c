//! The two halves of an upgraded connection, as a [`Reader`] and a [`Writer`] of payload bytes.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use highwater_runtime::task::yield_now;
use highwater_runtime::{NetError, Reader, ReaderBackend, Writer, WriterBackend};

use super::frame::{self, FrameDecoder, FrameError};

/// Reads the payload of binary frames. A Close frame or an invalid frame ends the stream.
struct WebSocketReader {
    socket: Reader,
    /// Bytes that arrived together with the upgrade request.
    early: Bytes,
    decoder: FrameDecoder,
    output: Rc<Output>,
}

/// Sends each write as one binary frame, and a Close frame at the shutdown.
struct WebSocketWriter {
    output: Rc<Output>,
    /// Whether a write is pending, or was cancelled and may have sent a part of its frame.
    is_writing: bool,
}

/// The sending half of the socket, which the writer shares with the pong loop.
pub(super) struct Output {
    sender: RefCell<FrameSender>,
    ping: Cell<Option<Vec<u8>>>,
    /// See [`FrameDecoder::end`].
    end: Cell<Option<Result<u16, FrameError>>>,
    is_shut_down: Cell<bool>,
}

/// Sends one frame at a time.
struct FrameSender {
    /// `None` after a failed write or the shutdown.
    socket: Option<Writer>,
    /// The opcode of the frame that is being sent.
    opcode: Option<u8>,
    unsent: Vec<Bytes>,
}

/// Wraps the halves of a socket. `early` is the start of the client's frames.
pub(super) fn split(reader: Reader, writer: Writer, early: Bytes) -> (Reader, Writer, Rc<Output>) {
    let output = Rc::new(Output {
        sender: RefCell::new(FrameSender {
            socket: Some(writer),
            opcode: None,
            unsent: Vec::new(),
        }),
        ping: Cell::new(None),
        end: Cell::new(None),
        is_shut_down: Cell::new(false),
    });
    let reader = WebSocketReader {
        socket: reader,
        early,
        decoder: FrameDecoder::default(),
        output: Rc::clone(&output),
    };
    let writer = WebSocketWriter {
        output: Rc::clone(&output),
        is_writing: false,
    };
    (Reader::new(reader), Writer::new(writer), output)
}

impl ReaderBackend for WebSocketReader {
    fn poll_readable(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), NetError>> {
        if self.early.is_empty() && self.decoder.end.is_none() {
            return self.socket.poll_readable(cx);
        }
        Poll::Ready(Ok(()))
    }

    fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        into: &mut BytesMut,
    ) -> Poll<Result<usize, NetError>> {
        let start = into.len();
        if self.decoder.end.is_some() {
            // Closing a socket with unread input resets it, which can destroy the Close frame.
            if !self.output.is_shut_down.get() || ready!(self.socket.poll_read(cx, into))? == 0 {
                return Poll::Ready(Ok(0));
            }
            into.truncate(start);
        } else {
            if !self.early.is_empty() {
                let len = self.early.len().min(into.capacity() - start);
                into.extend_from_slice(&self.early.split_to(len));
            } else if ready!(self.socket.poll_read(cx, into))? == 0 {
                return Poll::Ready(Ok(0));
            }
            let len = self.decoder.decode(&mut into[start..]);
            into.truncate(start + len);
            self.output.end.set(self.decoder.end);
            if let Some(ping) = self.decoder.ping.take() {
                self.output.ping.set(Some(ping));
            }
            if len > 0 {
                return Poll::Ready(Ok(len));
            }
        }
        // Yields, because a flood of input without payload must not monopolize the core.
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    fn cancel(&mut self) {
        self.socket.cancel();
    }
}

impl WriterBackend for WebSocketWriter {
    fn poll_write_all(
        &mut self,
        cx: &mut Context<'_>,
        parts: &mut Vec<Bytes>,
    ) -> Poll<Result<(), NetError>> {
        let sender = &mut *self.output.sender.borrow_mut();
        if !parts.is_empty() {
            ready!(self.output.poll_pong(sender, cx))?;
            sender.start(frame::BINARY, parts);
            self.is_writing = true;
        }
        let sent = ready!(sender.poll_flush(cx));
        self.is_writing = false;
        Poll::Ready(sent)
    }

    fn poll_shutdown(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), NetError>> {
        let sender = &mut *self.output.sender.borrow_mut();
        self.output.is_shut_down.set(true);
        if self.is_writing {
            sender.socket = None;
        }
        if sender.opcode != Some(frame::CLOSE) {
            ready!(sender.poll_flush(cx))?;
            let (status, reason) = match self.output.end.get() {
                Some(Err(error)) => (error.status(), error.text()),
                Some(Ok(status)) => (status, ""),
                None => (frame::NORMAL_CLOSURE, ""),
            };
            let payload = [&status.to_be_bytes(), reason.as_bytes()].concat();
            sender.start(frame::CLOSE, &mut vec![payload.into()]);
        }
        sender.poll_flush(cx)
    }
}

impl Output {
    /// Responds to Ping frames, and never completes. It registers no waker for them: poll it after
    /// the reader and the writer, in the same task.
    pub(super) async fn send_pongs(&self) {
        poll_fn(|cx| {
            let sender = &mut *self.sender.borrow_mut();
            // The writer completes its own frames. The connection notices a lost socket by itself.
            let was_sending = sender.opcode.is_some();
            if sender.opcode.is_none_or(|opcode| opcode == frame::PONG)
                && self.poll_pong(sender, cx).is_ready()
                && was_sending
            {
                // The writer may be waiting for the end of that Pong frame.
                cx.waker().wake_by_ref();
            }
            Poll::Pending
        })
        .await
    }

    /// The invalid frame that ended the stream, if there was one.
    pub(super) fn frame_error(&self) -> Option<FrameError> {
        self.end.get()?.err()
    }

    /// Completes the current frame, and responds to the last Ping frame.
    fn poll_pong(
        &self,
        sender: &mut FrameSender,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), NetError>> {
        ready!(sender.poll_flush(cx))?;
        if let Some(ping) = self.ping.take() {
            sender.start(frame::PONG, &mut vec![ping.into()]);
        }
        sender.poll_flush(cx)
    }
}

impl FrameSender {
    /// Takes `parts` as the payload of the next frame.
    fn start(&mut self, opcode: u8, parts: &mut Vec<Bytes>) {
        assert_eq!(self.opcode.replace(opcode), None, "a frame is being sent");
        let len = parts.iter().map(Bytes::len).sum();
        self.unsent.push(frame::encode_header(opcode, len));
        self.unsent.append(parts);
    }

    /// Sends the rest of the current frame. A Close frame is the last.
    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), NetError>> {
        let sent = match (&mut self.socket, self.opcode) {
            (None, _) => Err(NetError::Closed),
            (Some(_), None) => return Poll::Ready(Ok(())),
            (Some(socket), Some(opcode)) => {
                match ready!(socket.poll_write_all(cx, &mut self.unsent)) {
                    Ok(()) if opcode == frame::CLOSE => ready!(socket.poll_shutdown(cx)),
                    sent => sent,
                }
            }
        };
        if self.opcode.take() == Some(frame::CLOSE) || sent.is_err() {
            (self.socket, self.unsent) = (None, Vec::new());
        }
        Poll::Ready(sent)
    }
}

/// Reads into the empty `buffer` and drops the bytes, until the client closes the connection.
pub(super) async fn discard(socket: &mut Reader, buffer: &mut BytesMut) -> Result<(), NetError> {
    while socket.read(buffer).await? > 0 {
        buffer.clear();
        yield_now().await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::pin::{Pin, pin};
    use std::task::Waker;

    use super::super::frame::tests::masked;
    use super::*;

    /// A socket that receives nothing, and sends one part per poll.
    #[derive(Clone, Default)]
    struct Socket(Rc<RefCell<Vec<u8>>>);

    impl ReaderBackend for Socket {
        fn poll_readable(&mut self, _: &mut Context<'_>) -> Poll<Result<(), NetError>> {
            Poll::Pending
        }

        fn poll_read(
            &mut self,
            _: &mut Context<'_>,
            _: &mut BytesMut,
        ) -> Poll<Result<usize, NetError>> {
            Poll::Pending
        }
    }

    impl WriterBackend for Socket {
        fn poll_write_all(
            &mut self,
            _: &mut Context<'_>,
            parts: &mut Vec<Bytes>,
        ) -> Poll<Result<(), NetError>> {
            if parts.is_empty() {
                return Poll::Ready(Ok(()));
            }
            self.0.borrow_mut().extend(parts.remove(0));
            Poll::Pending
        }

        fn poll_shutdown(&mut self, _: &mut Context<'_>) -> Poll<Result<(), NetError>> {
            Poll::Ready(Ok(()))
        }
    }

    impl Socket {
        fn split(&self, early: Bytes) -> (Reader, Writer, Rc<Output>) {
            split(Reader::new(self.clone()), Writer::new(self.clone()), early)
        }
    }

    /// Polls `future` up to `count` times.
    fn poll<F: Future>(count: usize, mut future: Pin<&mut F>) -> Poll<F::Output> {
        let mut context = Context::from_waker(Waker::noop());
        let mut polls = (0..count).map(|_| future.as_mut().poll(&mut context));
        polls.find(Poll::is_ready).unwrap_or(Poll::Pending)
    }

    #[test]
    fn a_pong_waits_for_the_end_of_the_current_frame_and_a_close_frame_is_echoed_once() {
        let (socket, mut into) = (Socket::default(), BytesMut::with_capacity(4));
        let frames = [masked(0x89, b"p"), masked(0x88, b"\x03\xe9")].concat();
        let (mut reader, mut writer, output) = socket.split(frames.into());
        let (mut pongs, mut parts) = (pin!(output.send_pongs()), vec![Bytes::from("data")]);
        {
            let mut write = pin!(writer.write_all(&mut parts));
            assert!(poll(1, write.as_mut()).is_pending());
            assert_eq!(poll(9, pin!(reader.read(&mut into))), Poll::Ready(Ok(0)));
            assert!(poll(9, pongs.as_mut()).is_pending());
            assert_eq!(poll(9, write), Poll::Ready(Ok(())));
        }
        assert!(poll(9, pongs).is_pending());
        for result in [Ok(()), Err(NetError::Closed)] {
            assert_eq!(poll(9, pin!(writer.shutdown())), Poll::Ready(result));
        }
        assert_eq!(*socket.0.borrow(), b"\x82\x04data\x8a\x01p\x88\x02\x03\xe9");
    }

    #[test]
    fn nothing_follows_a_partly_written_frame() {
        let socket = Socket::default();
        let (_, mut writer, _) = socket.split(Bytes::new());
        assert!(poll(1, pin!(writer.write_all(&mut vec!["data".into()]))).is_pending());
        let closed = poll(9, pin!(writer.shutdown()));
        assert_eq!(closed, Poll::Ready(Err(NetError::Closed)));
        assert_eq!(*socket.0.borrow(), b"\x82\x04");
    }
}
