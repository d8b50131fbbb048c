//! Whether one Protobuf schema can read the records of another. Source: the Protobuf language guide,
//! "Updating A Message Type".

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};

use super::ProtobufSchema;
use crate::work::{Checked, Work, at, brief, differ, mismatch, mismatch_at};

impl ProtobufSchema {
    pub(crate) fn can_read(&self, writer: &Self) -> Result<(), String> {
        Work::run(|work| compare(self, writer, work))
    }
}

/// Compares the messages of the writer's file, and the imported ones that they use.
fn compare(reader: &ProtobufSchema, writer: &ProtobufSchema, work: &Work) -> Checked {
    let (package, written) = (reader.file.package_name(), writer.file.package_name());
    if package != written {
        return differ("package", &format!("{package:?}"), &format!("{written:?}"));
    }
    let (mut declared, mut pairs) = (Vec::from_iter(writer.file.messages()), Vec::new());
    while let Some(written) = declared.pop() {
        let children = written.child_messages();
        declared.extend(children.filter(|child| !child.is_map_entry()));
        let name = written.full_name();
        let Some(message) = reader.file.parent_pool().get_message_by_name(name) else {
            return mismatch_at(&name, "the reader lacks the message");
        };
        pairs.push((message, written));
    }
    let mut seen = BTreeSet::new();
    while let Some((message, written)) = pairs.pop() {
        work.spend(1 + message.fields().len() + written.fields().len())?;
        if seen.insert([&message, &written].map(|side| side.full_name().to_owned())) {
            let result = messages(&message, &written, &mut pairs);
            at(&written.full_name(), result)?;
        }
    }
    Ok(())
}

type Pairs = Vec<(MessageDescriptor, MessageDescriptor)>;

/// Adds the types of the message fields to `pairs`.
fn messages(reader: &MessageDescriptor, writer: &MessageDescriptor, pairs: &mut Pairs) -> Checked {
    for written in writer.fields() {
        let result = match reader.get_field(written.number()) {
            Some(field) => fields(&field, &written, pairs),
            None if written.is_required() => mismatch("the reader lacks the required field"),
            None if oneof_of(&written).is_some() => {
                mismatch("the reader lacks the field of a oneof")
            }
            None => Ok(()),
        };
        at(&written.name(), result)?;
    }
    // For each oneof of the reader, a field that it shares with the writer.
    let mut first_of = BTreeMap::new();
    for field in reader.fields() {
        let written = writer.get_field(field.number());
        if written.is_none() && field.is_required() {
            return mismatch_at(&field.name(), "the writer lacks the required field");
        }
        let Some((written, oneof)) = written.zip(oneof_of(&field)) else {
            continue;
        };
        let first: &FieldDescriptor = first_of.entry(oneof).or_insert(written.clone());
        let are_exclusive = oneof_of(first).is_some() && oneof_of(first) == oneof_of(&written);
        if *first != written && !are_exclusive {
            let other = brief(&first.name());
            let why =
                format!("the reader has it in a oneof with {other}, but the writer can set both");
            return mismatch_at(&field.name(), why);
        }
    }
    Ok(())
}

fn fields(reader: &FieldDescriptor, writer: &FieldDescriptor, pairs: &mut Pairs) -> Checked {
    let (encoding, written) = (encoding_of(reader), encoding_of(writer));
    if encoding != written {
        return differ("type", &encoding, &written);
    }
    if reader.is_required() != writer.is_required() {
        return mismatch("the field is required in only one of the schemas");
    }
    match (reader.kind(), writer.kind()) {
        (Kind::Message(message), Kind::Message(written)) => pairs.push((message, written)),
        (Kind::String | Kind::Bytes, _) => {}
        // Repeated numbers may be packed, which a single field does not read.
        _ if reader.is_list() != writer.is_list() => {
            return mismatch("the numeric field is repeated in only one of the schemas");
        }
        _ => {}
    }
    Ok(())
}

/// Equal for the types that can replace each other.
fn encoding_of(field: &FieldDescriptor) -> String {
    match field.kind() {
        Kind::Message(_) if field.is_map() => "map".into(),
        Kind::Message(group) if field.is_group() => format!("group {}", group.full_name()),
        Kind::Message(message) => format!("message {}", message.full_name()),
        Kind::Int32 | Kind::Int64 | Kind::Uint32 | Kind::Uint64 | Kind::Bool | Kind::Enum(_) => {
            "int, uint, bool or enum".into()
        }
        Kind::Sint32 | Kind::Sint64 => "sint".into(),
        Kind::Fixed32 | Kind::Sfixed32 => "fixed32 or sfixed32".into(),
        Kind::Fixed64 | Kind::Sfixed64 => "fixed64 or sfixed64".into(),
        Kind::Float => "float".into(),
        Kind::Double => "double".into(),
        Kind::String | Kind::Bytes => "string or bytes".into(),
    }
}

/// The index of the oneof of `field`, unless that only stands for proto3's `optional`.
fn oneof_of(field: &FieldDescriptor) -> Option<i32> {
    let proto = field.field_descriptor_proto();
    proto.oneof_index.filter(|_| !proto.proto3_optional())
}
