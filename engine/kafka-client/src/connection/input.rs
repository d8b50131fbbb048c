//! Reads the responses of a connection, within the limits of the memory account.

use std::convert::Infallible;

use bytes::{Bytes, BytesMut};
use highwater_runtime::{Gauge, NetError, Reader};
use highwater_types::MemoryClass;

use super::state::Shared;
use crate::ClientError;

/// The buffer with which a response starts. It is always granted, since acknowledgements free memory.
const BUFFER_BYTES_MIN: usize = 256 << 10;

/// A buffer that is full grows by this factor, up to the length of its response.
const GROWTH: usize = 4;

/// Bytes in a gauge, until this is dropped.
pub(super) struct Counted {
    gauge: Gauge,
    len: usize,
}

/// The most that the responses and records of `gauge` may take.
pub(super) fn memory_max(gauge: &Gauge) -> usize {
    let account = gauge.account();
    account
        .budget()
        .buffers_max(account.class_used(MemoryClass::State))
}

/// Passes each response to its request. It also reads while idle, to notice a closed connection.
pub(super) async fn read_responses(
    shared: &Shared,
    reader: &mut Reader,
) -> Result<Infallible, ClientError> {
    let mut prefix = BytesMut::with_capacity(4);
    loop {
        prefix.clear();
        fill(shared, reader, &mut prefix).await?;
        let prefix = prefix[..].try_into().expect("the buffer has four bytes");
        let len = shared
            .state
            .borrow()
            .session
            .response_len(prefix, i32::MAX as usize);
        let len = len.map_err(|error| shared.error(error))?;
        let (frame, counted) = read_frame(shared, reader, len).await?;
        shared
            .on_frame(&frame, counted)
            .map_err(|error| shared.error(error))?;
    }
}

/// `len` is untrusted, so the buffer grows only as bytes arrive.
async fn read_frame(
    shared: &Shared,
    reader: &mut Reader,
    len: usize,
) -> Result<(Bytes, Counted), ClientError> {
    let gauge = &shared.endpoint.options.memory;
    let mut counted = Counted {
        gauge: gauge.clone(),
        len: 0,
    };
    let mut frame = BytesMut::new();
    while frame.len() < len {
        let capacity = frame
            .len()
            .saturating_mul(GROWTH)
            .max(BUFFER_BYTES_MIN)
            .min(len);
        let (added, max) = (capacity - counted.len, memory_max(gauge));
        if len > max || (capacity > BUFFER_BYTES_MIN && gauge.get() + added > max) {
            let address = shared.address.clone();
            return Err(ClientError::TooLarge { address, len, max });
        }
        gauge.add(added);
        counted.len = capacity;
        let received = std::mem::replace(&mut frame, BytesMut::with_capacity(capacity));
        frame.extend_from_slice(&received);
        drop(received);
        assert_eq!(frame.capacity(), capacity, "a read must end with its frame");
        fill(shared, reader, &mut frame).await?;
    }
    Ok((frame.freeze(), counted))
}

/// Reads until `buffer` has no spare capacity.
async fn fill(
    shared: &Shared,
    reader: &mut Reader,
    buffer: &mut BytesMut,
) -> Result<(), ClientError> {
    while buffer.len() < buffer.capacity() {
        match reader.read(buffer).await {
            Ok(0) => return Err(shared.lost(NetError::Closed)),
            Ok(_) => shared.state.borrow_mut().progress_at = shared.now(),
            Err(error) => return Err(shared.lost(error)),
        }
    }
    Ok(())
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.gauge.sub(self.len);
    }
}
