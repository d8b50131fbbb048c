//! Protobuf schemas, as `.proto` text or as a `FileDescriptorProto` in base64.
//!
//! A descriptor is printed as text before it is compiled. So the compiler gets one kind of input, and
//! both forms of a schema have the same canonical text.

mod compare;
mod imports;
mod print;
mod record;

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine};
use prost_reflect::prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, FileDescriptor, Value};
use protox::Compiler;
use protox::file::{File, FileResolver, GoogleFileResolver};

use crate::definition::Dependencies;
use crate::limits::{RECORD_DEPTH_MAX, SCHEMA_BYTES_MAX};

pub(crate) use record::decode_message;

/// The name of the schema's own file, which appears in error messages.
const ROOT: &str = "schema";

const FILE_DESCRIPTOR: &str = "google.protobuf.FileDescriptorProto";

/// A compiled file, with its imports.
pub(crate) struct ProtobufSchema {
    pub(crate) file: FileDescriptor,
    /// The text, if the schema was given as a descriptor.
    pub(crate) converted_text: Option<String>,
}

impl ProtobufSchema {
    /// Returns the schema and its canonical text.
    pub(crate) fn parse(text: &str, others: &Dependencies) -> Result<(Self, String), String> {
        let mut sources = Sources::default();
        for (index, other) in others.all.iter().enumerate() {
            let names = others.names.iter().filter(|(_, named)| **named == index);
            // Each copy would be compiled, and would define the same names.
            if let Some((name, _)) = names.last() {
                let converted = sources.convert(&other.text)?;
                let text = converted.unwrap_or_else(|| other.text.clone());
                sources.0.insert(name.clone(), text);
            }
        }
        let converted_text = sources.convert(text)?;
        let file = sources.compile(converted_text.as_deref().unwrap_or(text))?;
        let canonical = print::file(&descriptor(file.parent_pool(), &file.encode_to_vec())?)?;
        let schema = Self {
            file,
            converted_text,
        };
        Ok((schema, canonical))
    }

    /// The descriptor in base64. Clients add it to their pools under the file name `name`.
    pub(crate) fn serialized(&self, name: &str) -> String {
        let file = descriptor(self.file.parent_pool(), &self.file.encode_to_vec());
        let mut file = file.expect("it was decoded when the schema was parsed");
        file.set_field_by_name("name", Value::String(name.to_owned()));
        file.clear_field_by_name("source_code_info");
        BASE64_STANDARD.encode(file.encode_to_vec())
    }
}

/// Decodes a `FileDescriptorProto`, with the custom options that `pool` defines.
fn descriptor(pool: &DescriptorPool, bytes: &[u8]) -> Result<DynamicMessage, String> {
    let own = pool.get_message_by_name(FILE_DESCRIPTOR);
    let message = own.or_else(|| DescriptorPool::global().get_message_by_name(FILE_DESCRIPTOR));
    let decoded = DynamicMessage::decode(message.expect("it is a well-known type"), bytes);
    decoded.map_err(|error| format!("it is neither .proto text nor a descriptor: {error}"))
}

/// The texts that may be imported, by path.
#[derive(Clone, Default)]
struct Sources(BTreeMap<String, String>);

impl Sources {
    /// If `text` is a descriptor in base64, returns it as `.proto` text.
    fn convert(&self, text: &str) -> Result<Option<String>, String> {
        let Ok(bytes) = BASE64_STANDARD.decode(text.trim()) else {
            return Ok(None);
        };
        if bytes.is_empty() {
            return Err("it is empty".to_owned());
        }
        let plain = print::file(&descriptor(&DescriptorPool::global(), &bytes)?)?;
        // Custom options can be read only once their declarations are compiled.
        let pool = self.compile(&plain)?.parent_pool().clone();
        print::file(&descriptor(&pool, &bytes)?).map(Some)
    }

    fn compile(&self, text: &str) -> Result<FileDescriptor, String> {
        if text.len() > SCHEMA_BYTES_MAX {
            return Err(format!("its text has more than {SCHEMA_BYTES_MAX} bytes"));
        }
        let mut sources = self.clone();
        sources.0.insert(ROOT.to_owned(), text.to_owned());
        let mut compiler = Compiler::with_file_resolver(sources);
        match compiler.open_file(ROOT) {
            Ok(compiler) => Ok(compiler
                .descriptor_pool()
                .get_file_by_name(ROOT)
                .expect("it is open")),
            Err(error) if error.is_parse() && text.lines().any(is_edition) => {
                Err(print::EDITIONS.into())
            }
            Err(error) => {
                // Only this form has the line and the column.
                let mut why = format!("{error:?}");
                why.truncate(why.floor_char_boundary(1_000));
                Err(why)
            }
        }
    }
}

fn is_edition(line: &str) -> bool {
    let rest = line.trim_start().strip_prefix("edition");
    rest.is_some_and(|rest| rest.trim_start().starts_with('='))
}

impl FileResolver for Sources {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        // The decoder relies on the shapes of the well-known types, so no reference replaces them.
        if let Ok(file) = GoogleFileResolver::new().open_file(name) {
            return Ok(file);
        }
        let text = self.0.get(name).cloned().or_else(|| imports::text_of(name));
        let text = text.ok_or_else(|| protox::Error::file_not_found(name))?;
        check_nesting(&text).map_err(protox::Error::new)?;
        File::from_source(name, &text)
    }
}

/// The compiler's own limit is only on messages, and not on the values or the names of options.
fn check_nesting(text: &str) -> Result<(), String> {
    let (mut rest, mut depth, mut dots) = (text.as_bytes(), 0_usize, 0);
    while let Some(byte) = rest.split_off_first() {
        match (*byte, rest.first()) {
            (b'{' | b'<' | b'[', _) => (depth, dots) = (depth + 1, 0),
            (b'}' | b'>' | b']', _) => (depth, dots) = (depth.saturating_sub(1), 0),
            (b';' | b',' | b':' | b'=', _) => dots = 0,
            (b'.', _) => dots += 1,
            (b'/', Some(b'/')) | (b'#', _) => skip_past(&mut rest, b"\n"),
            (b'/', Some(b'*')) => {
                rest = &rest[1..];
                skip_past(&mut rest, b"*/");
            }
            (quote @ (b'"' | b'\''), _) => {
                while let Some(byte) = rest.split_off_first().filter(|byte| **byte != quote) {
                    if *byte == b'\\' {
                        rest.split_off_first();
                    }
                }
            }
            _ => {}
        }
        if depth.max(dots) > RECORD_DEPTH_MAX {
            return Err(format!(
                "it is nested deeper than {RECORD_DEPTH_MAX} levels"
            ));
        }
    }
    Ok(())
}

fn skip_past(rest: &mut &[u8], end: &[u8]) {
    let found = rest.windows(end.len()).position(|window| window == end);
    *rest = &rest[found.map_or(rest.len(), |index| index + end.len())..];
}
