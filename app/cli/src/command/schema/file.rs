//! `schema register` and `schema check`, which send a schema from a file.

use std::io::{self, Read};
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use highwater_schema::limits::SCHEMA_BYTES_MAX;
use highwater_schema::{Definition, Format, Reference, escape};
use serde_json::{Value, json};

use super::super::failure::Failure;
use super::super::{ListArgs, output};
use super::{call, cell, print_object};

/// A schema for a subject.
#[derive(Args)]
pub struct SchemaFile {
    /// The subject.
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    subject: String,
    /// The file with the schema; - is standard input.
    file: PathBuf,
    /// The format [default: by the extension .avsc, .proto or .json].
    #[arg(long, value_enum)]
    format: Option<FormatArg>,
    /// Make NAME, an Avro type, a Protobuf import or a JSON $ref, mean the latest version of SUBJECT, or
    /// the one after an @; may be repeated.
    #[arg(long = "reference", value_name = "NAME=SUBJECT[@VERSION]", value_parser = reference)]
    references: Vec<Reference>,
    #[command(flatten)]
    common: ListArgs,
}

#[derive(Clone, Copy, ValueEnum)]
enum FormatArg {
    Avro,
    Protobuf,
    Json,
}

fn reference(text: &str) -> Result<Reference, &'static str> {
    let (name, target) = text
        .rsplit_once('=')
        .ok_or("expected NAME=SUBJECT or NAME=SUBJECT@VERSION")?;
    let versioned = target
        .rsplit_once('@')
        .and_then(|(subject, version)| Some((subject, version.parse().ok()?)));
    let (subject, version) = versioned.unwrap_or((target, -1));
    Ok(Reference {
        name: name.to_owned(),
        subject: subject.to_owned(),
        version,
    })
}

impl SchemaFile {
    pub(super) fn register(&self) -> Result<(), Failure> {
        let (body, client) = (self.body()?, &mut self.common.bootstrap.connect()?);
        let path = format!("/subjects/{}", escape(&self.subject));
        call(client, "POST", &format!("{path}/versions"), &body)?;
        let found = call(client, "POST", &path, &body)?;
        let json = json!({"subject": self.subject, "version": found["version"], "id": found["id"]});
        print_object(self.common.output, &json, &["subject", "version", "id"])
    }

    pub(super) fn check(&self) -> Result<(), Failure> {
        let (body, client) = (self.body()?, &mut self.common.bootstrap.connect()?);
        let subject = escape(&self.subject);
        let target = format!("/compatibility/subjects/{subject}/versions?verbose=true");
        let result = call(client, "POST", &target, &body)?;
        let header = ["subject", "compatible"];
        let row = vec![self.subject.clone(), cell(&result["is_compatible"])];
        output::print(self.common.output, &result, &header, &[row])?;
        let problems = result["messages"].as_array().into_iter().flatten();
        let problems = Vec::from_iter(problems.map(cell));
        problems
            .is_empty()
            .ok_or_else(|| Failure::failed(problems.join("\n")))
    }

    fn body(&self) -> Result<Value, Failure> {
        let extension = self.file.extension().unwrap_or_default();
        let format = match (self.format, extension.to_ascii_lowercase().to_str()) {
            (Some(FormatArg::Avro), _) | (None, Some("avsc")) => Format::Avro,
            (Some(FormatArg::Protobuf), _) | (None, Some("proto")) => Format::Protobuf,
            (Some(FormatArg::Json), _) | (None, Some("json")) => Format::Json,
            (None, _) => {
                return Err(Failure::usage(
                    "the file's name does not tell the format. Add --format avro, protobuf or json.",
                ));
            }
        };
        let text = read(&self.file).map_err(|error| {
            let reason = highwater_client::login::reason(&error);
            Failure::failed(format!("cannot read {}: {reason}", self.file.display()))
        })?;
        Ok(json!(Definition {
            format,
            references: self.references.clone(),
            text
        }))
    }
}

fn read(path: &Path) -> io::Result<String> {
    // UTF-16 takes twice the bytes.
    let (limit, mut bytes) = (2 * SCHEMA_BYTES_MAX + 2, Vec::new());
    let input: Box<dyn Read> = if path == Path::new("-") {
        Box::new(io::stdin())
    } else {
        Box::new(std::fs::File::open(path)?)
    };
    if input.take(limit as u64 + 1).read_to_end(&mut bytes)? > limit {
        let why = format!("a schema has at most {SCHEMA_BYTES_MAX} bytes");
        return Err(io::Error::other(why));
    }
    let text = highwater_text::decode(&bytes, &[]).map_err(io::Error::other)?;
    Ok(text.into_owned())
}
