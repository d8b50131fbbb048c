//! Fuzzes the records of `__mqtt_retained`.

/// Decodes a retained message or a checkpoint.
pub fn retained_record(frame: &highwater_record::FrameView<'_>) -> bool {
    super::format::RetainedRecord::decode(frame).is_some()
}
