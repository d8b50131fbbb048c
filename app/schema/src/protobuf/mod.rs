//! Protobuf schemas, as `.proto` text or as a `FileDescriptorProto` in base64.
//!
//! A descriptor is printed as text before it is compiled. So the compiler gets one kind of input, and
//! both forms of a schema have the same canonical text.

mod compare;
mod print;
mod record;
mod size;

pub(crate) use size::memory_of;

use std::cell::Cell;
use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine};
use prost_reflect::prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, FileDescriptor, Value};
use protox::Compiler;
use protox::file::{File, FileResolver, GoogleFileResolver};

use crate::definition::Dependencies;
use crate::limits::{SCHEMA_BYTES_MAX, SCHEMA_MEMORY_MAX};

pub(crate) use record::decode_message;

/// The name of the schema's own file, which appears in error messages.
const ROOT: &str = "schema";

const EDITIONS: &str = "Protobuf editions are not supported: use proto2 or proto3 syntax";

const FILE_DESCRIPTOR: &str = "google.protobuf.FileDescriptorProto";

/// The largest text whose errors have a line and a column after parsing. The compiler searches the whole
/// text for each error.
const LOCATED_BYTES_MAX: usize = 16 << 10;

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
            let mut names = others.names.iter().filter(|(_, named)| **named == index);
            // Each copy would be compiled, and would define the same names.
            if let Some((name, _)) = names.next_back() {
                let converted = sources.convert(&other.text)?;
                let text = converted.unwrap_or_else(|| other.text.clone());
                sources.texts.insert(name.clone(), text);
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
    decoded.map_err(|error| not_a_descriptor(error.to_string()))
}

fn not_a_descriptor(why: String) -> String {
    format!("it is neither .proto text nor a descriptor: {why}")
}

/// The files of a compilation, which works on a clone.
#[derive(Clone, Default)]
struct Sources {
    /// The texts that may be imported, by path.
    texts: BTreeMap<String, String>,
    /// The estimated memory of the files that the compiler has opened.
    memory: Cell<usize>,
}

impl Sources {
    /// If `text` is a descriptor in base64, returns it as `.proto` text.
    fn convert(&self, text: &str) -> Result<Option<String>, String> {
        let Ok(bytes) = BASE64_STANDARD.decode(text.trim()) else {
            return Ok(None);
        };
        if bytes.is_empty() {
            return Err("it is empty".to_owned());
        }
        let message = DescriptorPool::global().get_message_by_name(FILE_DESCRIPTOR);
        let plain = decode_message(message.expect("it is a well-known type"), &bytes);
        let plain = print::file(&plain.map_err(not_a_descriptor)?)?;
        // Custom options can be read only once their declarations are compiled.
        let pool = self.compile(&plain)?.parent_pool().clone();
        print::file(&descriptor(&pool, &bytes)?).map(Some)
    }

    fn compile(&self, text: &str) -> Result<FileDescriptor, String> {
        if text.len() > SCHEMA_BYTES_MAX {
            return Err(format!("its text has more than {SCHEMA_BYTES_MAX} bytes"));
        }
        let mut sources = self.clone();
        sources.texts.insert(ROOT.to_owned(), text.to_owned());
        match Compiler::with_file_resolver(sources).open_file(ROOT) {
            Ok(compiler) => {
                let file = compiler.descriptor_pool().get_file_by_name(ROOT);
                Ok(file.expect("it is open"))
            }
            Err(error) if error.is_parse() && text.lines().any(is_edition) => Err(EDITIONS.into()),
            Err(error) => {
                // Only this form has the line and the column.
                let mut why = format!("{error:?}").trim_matches('"').to_owned();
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
        let text = self.texts.get(name).cloned().or_else(|| built_in(name));
        let text = text.ok_or_else(|| protox::Error::file_not_found(name))?;
        let memory = self.memory.get() + memory_of(&text).map_err(protox::Error::new)?;
        self.memory.set(memory);
        if memory > SCHEMA_MEMORY_MAX {
            return Err(protox::Error::new(crate::schema::too_many_declarations()));
        }
        let file = File::from_source(name, &text)?;
        if name == ROOT && text.len() <= LOCATED_BYTES_MAX {
            return Ok(file);
        }
        let mut descriptor = file.file_descriptor_proto().clone();
        descriptor.source_code_info = None;
        Ok(File::from_file_descriptor_proto(descriptor))
    }
}

/// The text of the file `path`, if clients import it without a reference.
fn built_in(path: &str) -> Option<String> {
    let mut files = include_str!("imports.txt").split("\n== ").skip(1);
    let (_, body) =
        files.find_map(|file| file.split_once('\n').filter(|(name, _)| *name == path))?;
    let package = path.rsplit_once('/')?.0.replace('/', ".");
    Some(format!("syntax = \"proto3\"; package {package}; {body}"))
}
