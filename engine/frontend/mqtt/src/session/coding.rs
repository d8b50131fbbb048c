//! The fields from which the stored forms of sessions are built: see `docs/format/sessions.md`.

use bytes::{BufMut, BytesMut};
use highwater_coordinator::coding::Input;
use highwater_coordinator::machine::RecordError;
use highwater_types::{Offset, TopicId, TopicIdPartition};

use crate::mapping::offsets::StartOffsets;

/// Writes the number of `items`, and then each with `put`.
pub(crate) fn put_list<T>(
    out: &mut BytesMut,
    items: impl IntoIterator<Item = T>,
    mut put: impl FnMut(&mut BytesMut, T),
) {
    let (at, mut count) = (out.len(), 0u32);
    out.put_u32(0);
    for item in items {
        put(out, item);
        count += 1;
    }
    out[at..at + 4].copy_from_slice(&count.to_be_bytes());
}

pub(crate) fn list<T>(
    input: &mut Input,
    mut item: impl FnMut(&mut Input) -> Result<T, RecordError>,
) -> Result<Vec<T>, RecordError> {
    (0..input.u32()?).map(|_| item(input)).collect()
}

pub(crate) fn put_offsets(
    out: &mut BytesMut,
    offsets: impl IntoIterator<Item = (TopicIdPartition, Offset)>,
) {
    put_list(out, offsets, |out, (partition, offset)| {
        put_partition(out, partition);
        out.put_u64(offset.0);
    });
}

pub(crate) fn offsets(input: &mut Input) -> Result<StartOffsets, RecordError> {
    (0..input.u32()?)
        .map(|_| Ok((partition(input)?, Offset(input.u64()?))))
        .collect()
}

pub(crate) fn put_partition(
    out: &mut BytesMut,
    TopicIdPartition {
        topic,
        partition: index,
    }: TopicIdPartition,
) {
    out.put_slice(&topic.0);
    out.put_u32(index);
}

pub(crate) fn partition(input: &mut Input) -> Result<TopicIdPartition, RecordError> {
    Ok(TopicIdPartition::new(TopicId(input.id()?), input.u32()?))
}

pub(crate) fn text(input: &mut Input) -> Result<String, RecordError> {
    String::from_utf8(input.bytes()?.into()).map_err(|_| RecordError::Corrupt)
}
