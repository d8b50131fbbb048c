//! Reads whole packets from a socket. Memory grows with the bytes received, never with a packet's
//! declared length, and an idle connection has no buffer.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::BytesMut;
use highwater_broker::{MemoryHolder, Next, PartialRequest};
use highwater_metadata::settings::Protocol;
use highwater_protocol_mqtt::{DecodeError, FixedHeader};
use highwater_runtime::task::LocalBoxFuture;
use highwater_runtime::{ReadBuffer, Reader};
use highwater_types::Principal;

use crate::frontend::Hub;

const READ_BYTES: usize = ReadBuffer::READ_BYTES_MIN;

/// The buffer into which the input of a closing connection is read.
const DISCARD_BYTES: usize = 1 << 10;

/// The receiving half of a connection, with the bytes that were not handled yet.
pub(crate) struct Input {
    reader: Reader,
    bytes: ReadBuffer,
    /// The bytes of a discarded packet that have yet to arrive.
    discarded_len: u32,
    /// Limits how far a read goes beyond the first packet, while memory is short.
    pub(super) read_bytes_max: Option<u32>,
    /// Counts a packet that took more than one read, until it is consumed.
    partial: Option<Box<Partial>>,
}

struct Partial {
    holder: Arc<MemoryHolder>,
    request: PartialRequest,
    /// When to ask `request` again, and whether reading pauses until then.
    timer: Option<(LocalBoxFuture<'static, ()>, bool)>,
}

/// A packet whose memory is counted while it is handled.
pub(super) struct TakenPacket {
    pub(super) bytes: Box<[u8]>,
    _partial: Option<Box<Partial>>,
}

/// Why no packet can be read. The connection must be closed.
#[derive(Debug)]
pub(crate) enum InputError {
    /// The client closed the connection, or it broke.
    Closed,
    /// The rest of a packet did not arrive in time.
    TooSlow,
    /// The memory of the packet was reclaimed.
    Reclaimed,
    /// A packet declares this many bytes, more than the limit.
    TooLarge(usize),
    Malformed(DecodeError),
}

impl Input {
    pub(crate) fn new(reader: Reader) -> Self {
        Self {
            reader,
            bytes: ReadBuffer::default(),
            discarded_len: 0,
            read_bytes_max: None,
            partial: None,
        }
    }

    /// The received bytes that were not consumed yet.
    pub(crate) fn buffered(&self) -> &[u8] {
        &self.bytes
    }

    /// The length of the first packet, if all of it is buffered.
    #[inline]
    pub(super) fn next_packet_len(&self, len_max: usize) -> Result<Option<usize>, InputError> {
        match FixedHeader::parse(&self.bytes).map_err(InputError::Malformed)? {
            Some(header) if header.packet_len() > len_max => {
                Err(InputError::TooLarge(header.packet_len()))
            }
            header => Ok(header
                .map(|it| it.packet_len())
                .filter(|len| *len <= self.bytes.len())),
        }
    }

    /// Frees the buffer and fails if its memory was reclaimed. Call it whenever the task is woken.
    #[inline]
    pub(super) fn check_reclaimed(&mut self) -> Result<(), InputError> {
        if self
            .partial
            .as_ref()
            .is_some_and(|it| it.holder.is_reclaimed())
        {
            self.clear();
            return Err(InputError::Reclaimed);
        }
        Ok(())
    }

    /// Drops the first packet, of `len` bytes.
    #[inline]
    pub(crate) fn consume(&mut self, len: usize) {
        self.bytes.consume(len);
        self.partial = None;
    }

    /// Drops the first packet, of `len` bytes, of which only a part need have arrived.
    pub(super) fn discard(&mut self, len: usize) {
        let buffered = len.min(self.bytes.len());
        self.consume(buffered);
        self.discarded_len = (len - buffered) as u32;
    }

    /// Frees the consumed part of the buffer if that is most of it. Returns the memory that is left
    /// and is not counted as a request.
    #[inline]
    pub(super) fn shrink(&mut self) -> usize {
        if self.partial.is_some() {
            return 0;
        }
        self.bytes.shrink();
        self.bytes.allocation_len()
    }

    /// Removes the first packet, of `len` bytes.
    pub(super) fn take(&mut self, len: usize) -> TakenPacket {
        let packet = TakenPacket {
            bytes: self.bytes[..len].into(),
            _partial: self.partial.take(),
        };
        self.consume(len);
        packet
    }

    /// Whether a packet waits for the broker: to be handled, or for memory.
    pub(super) fn is_waiting(&self) -> bool {
        let timer = self.partial.as_ref().and_then(|it| it.timer.as_ref());
        matches!(timer, Some((_, true))) || matches!(self.next_packet_len(usize::MAX), Ok(Some(_)))
    }

    /// Whether any bytes are buffered or can be read at once.
    pub(super) fn has_more(&mut self, context: &mut Context<'_>, hub: &Hub) -> bool {
        !self.bytes.is_empty() || matches!(self.poll_read(context, hub, 0), Poll::Ready(Ok(())))
    }

    /// Whether the client has closed the connection after the first `len` bytes. Does not wait.
    pub(super) async fn ends_after(&mut self, len: usize, hub: &Hub) -> bool {
        self.bytes.len() == len
            && poll_fn(|context| {
                Poll::Ready(matches!(
                    self.poll_read(context, hub, 0),
                    Poll::Ready(Err(_))
                ))
            })
            .await
    }

    /// Reads once, within the broker's limits on memory and time. Call it only while no whole packet
    /// is buffered.
    pub(crate) fn poll_fill(
        &mut self,
        context: &mut Context<'_>,
        hub: &Hub,
        principal: &Principal,
    ) -> Poll<Result<(), InputError>> {
        if self.bytes.is_empty() {
            return self.poll_read(context, hub, 0);
        }
        self.check_reclaimed()?;
        let memory = hub.ctx.broker.request_memory();
        let (runtime, arrived) = (hub.runtime(), self.bytes.len());
        let header = FixedHeader::parse(&self.bytes).ok().flatten();
        let len = header.map_or(arrived + 1, |header| header.packet_len());
        let mut partial = self.partial.take().unwrap_or_else(|| {
            self.bytes.shrink();
            Box::new(Partial {
                holder: MemoryHolder::new(principal, context.waker()),
                request: PartialRequest::begin(Protocol::Mqtt, runtime.mono()),
                timer: None,
            })
        });
        let polled = loop {
            let (timer, is_paused) = match &mut partial.timer {
                Some(timer) => timer,
                None => partial.timer.insert(
                    match partial.request.next(
                        memory,
                        &partial.holder,
                        runtime.mono(),
                        &self.bytes,
                        len,
                    ) {
                        Next::Read(limit) => (runtime.sleep(limit), false),
                        Next::Pause(pause) => (runtime.sleep(pause), true),
                        Next::Close => return Poll::Ready(Err(InputError::TooSlow)),
                    },
                ),
            };
            // The client is not silent during a pause, so the keep alive must not expire.
            if *is_paused {
                break timer.as_mut().poll(context).map(Ok);
            }
            let read = self.poll_read(context, hub, len);
            if read.is_ready() || timer.as_mut().poll(context).is_pending() {
                break read;
            }
            partial.timer = None;
        };
        partial.timer.take_if(|_| polled.is_ready());
        if header.is_some() && self.bytes.len() >= len {
            let len = self.bytes.memory_with_frame(len);
            partial.request.complete(memory, &partial.holder, len);
        }
        self.partial = Some(partial);
        polled
    }

    /// Reads until a whole packet follows the first `at` bytes, and returns its length. The buffer
    /// never exceeds `bytes_max`. The caller limits the time.
    pub(crate) async fn read_before_login(
        &mut self,
        at: usize,
        bytes_max: usize,
    ) -> Result<usize, InputError> {
        loop {
            let header = FixedHeader::parse(&self.bytes[at..]).map_err(InputError::Malformed)?;
            match header.map(|it| it.packet_len()) {
                Some(len) if at + len <= self.bytes.len() => return Ok(len),
                Some(len) if at + len > bytes_max => return Err(InputError::TooLarge(len)),
                _ => self.fill_before_login(bytes_max).await?,
            }
        }
    }

    /// Reads once, into a buffer of at most `bytes_max`.
    pub(super) async fn fill_before_login(&mut self, bytes_max: usize) -> Result<(), InputError> {
        if self.bytes.len() >= bytes_max {
            return Err(InputError::TooLarge(self.bytes.len()));
        }
        let is_read = read_within(&mut self.reader, &mut self.bytes, bytes_max).await;
        is_read.then_some(()).ok_or(InputError::Closed)
    }

    /// Reads through the core's buffer, unless much is missing of a packet of `needed` bytes.
    fn poll_read(
        &mut self,
        context: &mut Context<'_>,
        hub: &Hub,
        needed: usize,
    ) -> Poll<Result<(), InputError>> {
        ready!(self.reader.poll_readable(context)).map_err(|_| InputError::Closed)?;
        let memory = hub.ctx.broker.request_memory();
        let bytes_max = self
            .read_bytes_max
            .into_iter()
            .chain(memory.read_bytes_max())
            .min();
        let arrived = self.bytes.len();
        let room = PartialRequest::room(arrived, needed.max(arrived));
        let read = if room > READ_BYTES || bytes_max.is_none() && needed > arrived + READ_BYTES {
            let room = self.bytes.room(needed, memory.read_ahead(Protocol::Mqtt));
            ready!(self.reader.poll_read(context, room))
        } else if let Some(bytes_max) = bytes_max {
            let mut buffer = BytesMut::with_capacity(room + bytes_max as usize);
            let read = ready!(self.reader.poll_read(context, &mut buffer));
            self.bytes.extend(&buffer);
            read
        } else {
            let buffer = &mut *hub.read_buffer.borrow_mut();
            buffer.clear();
            buffer.reserve(READ_BYTES);
            let read = ready!(self.reader.poll_read(context, buffer));
            self.bytes.extend(buffer);
            read
        };
        if self.discarded_len > 0 {
            self.discard(self.discarded_len as usize);
        }
        Poll::Ready(match read {
            Ok(1..) => Ok(()),
            Ok(0) | Err(_) => Err(InputError::Closed),
        })
    }

    /// Frees the buffer, with the packets in it.
    pub(super) fn clear(&mut self) {
        (self.bytes, self.partial) = (ReadBuffer::default(), None);
    }

    /// Discards input until the client closes the connection.
    pub(super) async fn discard_until_closed(&mut self) {
        loop {
            self.clear();
            // The client may not have logged in.
            if self.fill_before_login(DISCARD_BYTES).await.is_err() {
                return;
            }
        }
    }
}

/// Reads once into `bytes`, which are fewer than `bytes_max`, and grows them to that capacity at
/// most. Returns `false` if the connection is closed.
pub(crate) async fn read_within(
    reader: &mut Reader,
    bytes: &mut ReadBuffer,
    bytes_max: usize,
) -> bool {
    reader.readable().await.is_ok()
        && matches!(reader.read(bytes.room_within(bytes_max)).await, Ok(1..))
}
