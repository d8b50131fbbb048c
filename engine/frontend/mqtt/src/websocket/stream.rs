//! The two halves of an upgraded connection, as a [`Reader`] and a [`Writer`] of payload bytes.

use std::cell::Cell;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;

use bytes::{Bytes, BytesMut};
use highwater_runtime::task::yield_now;
use highwater_runtime::{NetError, Reader, Writer};

use super::frame::{self, FrameDecoder, FrameError};
use highwater_runtime::task::Semaphore;

/// Reads the payload of binary frames. A Close frame or an invalid frame ends the stream.
pub(super) struct WebSocketReader<I, O> {
    socket: I,
    /// Bytes that arrived together with the upgrade request.
    early: Bytes,
    decoder: FrameDecoder,
    output: Rc<Output<O>>,
}

/// Sends each write as one binary frame, and a Close frame at the shutdown.
pub(super) struct WebSocketWriter<O>(Rc<Output<O>>);

/// The sending half of the socket, which the writer shares with the pong loop.
pub(super) struct Output<O> {
    /// Taken during a write. A failed or cancelled write may have sent a part of a frame, so it
    /// does not return the socket.
    socket: Cell<Option<O>>,
    turn: Semaphore,
    ping: Cell<Option<Vec<u8>>>,
    /// See [`FrameDecoder::end`].
    end: Cell<Option<Result<u16, FrameError>>>,
    is_shut_down: Cell<bool>,
}

/// Wraps the halves of a socket. `early` is the start of the client's frames.
pub(super) fn split<I, O>(
    reader: I,
    writer: O,
    early: Bytes,
) -> (WebSocketReader<I, O>, WebSocketWriter<O>, Rc<Output<O>>) {
    let output = Rc::new(Output {
        socket: Cell::new(Some(writer)),
        turn: Semaphore::new(1),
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
    (reader, WebSocketWriter(Rc::clone(&output)), output)
}

impl<I: Reader, O: 'static> Reader for WebSocketReader<I, O> {
    async fn readable(&mut self) -> Result<(), NetError> {
        match self.early.is_empty() && self.decoder.end.is_none() {
            true => self.socket.readable().await,
            false => Ok(()),
        }
    }

    /// Cancel safe if the socket's `read` is.
    async fn read(&mut self, into: &mut BytesMut) -> Result<usize, NetError> {
        let start = into.len();
        while self.decoder.end.is_none() {
            if !self.early.is_empty() {
                let len = self.early.len().min(into.capacity() - start);
                into.extend_from_slice(&self.early.split_to(len));
            } else if self.socket.read(into).await? == 0 {
                return Ok(0);
            }
            let len = self.decoder.decode(&mut into[start..]);
            into.truncate(start + len);
            self.output.end.set(self.decoder.end);
            if let Some(ping) = self.decoder.ping.take() {
                self.output.ping.set(Some(ping));
            }
            if len > 0 {
                return Ok(len);
            }
            // A flood of frames without payload must not monopolize the core.
            yield_now().await;
        }
        // Closing a socket with unread input resets it, which can destroy the Close frame.
        if self.output.is_shut_down.get() {
            discard(&mut self.socket, &mut into.split_off(start)).await?;
        }
        Ok(0)
    }
}

impl<O: Writer> Writer for WebSocketWriter<O> {
    async fn write_all(&mut self, parts: &mut Vec<Bytes>) -> Result<(), NetError> {
        self.0.send(frame::BINARY, parts).await
    }

    async fn shutdown(&mut self) -> Result<(), NetError> {
        self.0.is_shut_down.set(true);
        let (status, reason) = match self.0.end.get() {
            Some(Err(error)) => (error.status(), error.text()),
            Some(Ok(status)) => (status, ""),
            None => (frame::NORMAL_CLOSURE, ""),
        };
        let payload = [&status.to_be_bytes(), reason.as_bytes()].concat();
        Box::pin(self.0.send(frame::CLOSE, &mut vec![payload.into()])).await
    }
}

impl<O: Writer> Output<O> {
    /// Responds to Ping frames, and never completes. It registers no waker for them: poll it after
    /// the reader, in the same task.
    pub(super) async fn send_pongs(&self) {
        loop {
            let ping = poll_fn(|_| self.ping.take().map_or(Poll::Pending, Poll::Ready)).await;
            // The connection notices a lost socket by itself.
            let _ = Box::pin(self.send(frame::PONG, &mut vec![ping.into()])).await;
        }
    }

    /// The invalid frame that ended the stream, if there was one.
    pub(super) fn frame_error(&self) -> Option<FrameError> {
        self.end.get()?.err()
    }

    /// Sends one frame. A Close frame is the last.
    async fn send(&self, opcode: u8, parts: &mut Vec<Bytes>) -> Result<(), NetError> {
        let _permit = self.turn.acquire().await;
        let mut socket = self.socket.take().ok_or(NetError::Closed)?;
        let len = parts.iter().map(Bytes::len).sum();
        parts.insert(0, frame::encode_header(opcode, len));
        socket.write_all(parts).await?;
        match opcode {
            frame::CLOSE => socket.shutdown().await?,
            _ => self.socket.set(Some(socket)),
        }
        Ok(())
    }
}

/// Reads into the empty `buffer` and drops the bytes, until the client closes the connection.
pub(super) async fn discard(
    socket: &mut impl Reader,
    buffer: &mut BytesMut,
) -> Result<(), NetError> {
    while socket.read(buffer).await? > 0 {
        buffer.clear();
        yield_now().await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::pin::{Pin, pin};
    use std::task::{Context, Waker};

    use super::super::frame::tests::masked;
    use super::*;

    /// A socket that receives nothing, and sends one part per poll.
    #[derive(Clone, Default)]
    struct Socket(Rc<RefCell<Vec<u8>>>);

    impl Reader for Socket {
        async fn readable(&mut self) -> Result<(), NetError> {
            std::future::pending().await
        }

        async fn read(&mut self, _: &mut BytesMut) -> Result<usize, NetError> {
            std::future::pending().await
        }
    }

    impl Writer for Socket {
        async fn write_all(&mut self, parts: &mut Vec<Bytes>) -> Result<(), NetError> {
            for part in parts.drain(..) {
                self.0.borrow_mut().extend(part);
                yield_now().await;
            }
            Ok(())
        }

        async fn shutdown(&mut self) -> Result<(), NetError> {
            Ok(())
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
        let (mut reader, mut writer, output) = split(socket.clone(), socket.clone(), frames.into());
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
        let (_, mut writer, _) = split((), socket.clone(), Bytes::new());
        assert!(poll(1, pin!(writer.write_all(&mut vec!["data".into()]))).is_pending());
        let closed = poll(9, pin!(writer.shutdown()));
        assert_eq!(closed, Poll::Ready(Err(NetError::Closed)));
        assert_eq!(*socket.0.borrow(), b"\x82\x04");
    }
}
