//! Fuzzes the records of `__mqtt_queued`.

/// Decodes a record, and applies it to an empty index.
pub fn queued_record(frame: &highwater_record::FrameView<'_>) -> bool {
    let Some(record) = super::format::QueuedRecord::decode(frame) else {
        return false;
    };
    super::index::QueueIndex::default().apply(frame.offset, record);
    true
}
