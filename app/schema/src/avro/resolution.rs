//! Whether one Avro schema can read the data of another. Source: the specification, "Schema Resolution".

use std::collections::{BTreeMap, BTreeSet};

use super::{AvroSchema, Field, Name, Scale, Type, TypeId};
use crate::work::{Assumptions, Checked, Work, at, brief, differ, mismatch};

impl AvroSchema {
    pub(crate) fn can_read(&self, writer: &Self) -> Result<(), String> {
        Work::run(|work| {
            let resolution = Resolution {
                reader: &self.types,
                writer: &writer.types,
                assumed: Assumptions::default(),
                work,
            };
            resolution.check(self.root, writer.root)
        })
    }
}

struct Resolution<'a> {
    reader: &'a [Type],
    writer: &'a [Type],
    assumed: Assumptions<(TypeId, TypeId)>,
    work: &'a Work,
}

impl Resolution<'_> {
    fn check(&self, reader: TypeId, writer: TypeId) -> Checked {
        let _level = self.work.enter()?;
        let proof = || self.compare(reader, writer);
        self.assumed.prove((reader, writer), proof)
    }

    fn compare(&self, reader_id: TypeId, writer_id: TypeId) -> Checked {
        let (reader, writer) = (&self.reader[reader_id], &self.writer[writer_id]);
        match (reader, writer) {
            (_, Type::Union(branches, _)) => {
                (branches.iter()).try_for_each(|branch| self.check(reader_id, *branch))
            }
            (Type::Union(branches, _), _) => self.any_branch(branches, writer_id),
            _ if !self.matches(reader, writer)? => differ("type", &reader.name(), &writer.name()),
            (Type::Array(reader), Type::Array(writer)) | (Type::Map(reader), Type::Map(writer)) => {
                self.check(*reader, *writer)
            }
            (Type::Record(_, reader), Type::Record(_, writer)) => self.fields(reader, writer),
            (Type::Enum(_, known, None), Type::Enum(_, symbols, _)) => {
                self.work.spend(known.len() + symbols.len())?;
                let known = BTreeSet::from_iter(known);
                let unknown = symbols.iter().find(|symbol| !known.contains(symbol));
                match unknown.map(|symbol| brief(symbol)) {
                    Some(symbol) => mismatch(format!(
                        "the reader's enum lacks the symbol {symbol}, and has no default"
                    )),
                    None => Ok(()),
                }
            }
            (Type::Fixed(_, size, _), Type::Fixed(_, written, _)) if size != written => {
                differ("size", size, written)
            }
            _ => match (scale_of(reader), scale_of(writer)) {
                (Some(scale), Some(written)) if scale != written => {
                    differ("decimal scale", &scale, &written)
                }
                _ => Ok(()),
            },
        }
    }

    fn any_branch(&self, branches: &[TypeId], writer_id: TypeId) -> Checked {
        let (writer, mut failure) = (&self.writer[writer_id], None);
        for branch in branches {
            if self.matches(&self.reader[*branch], writer)? {
                match self.check(*branch, writer_id) {
                    Ok(()) => return Ok(()),
                    failed => failure = Some(failed),
                }
            }
        }
        failure.unwrap_or_else(|| {
            let name = brief(&writer.name());
            mismatch(format!("the reader's union lacks the writer's type {name}"))
        })
    }

    /// Whether the kinds and the names match, whatever the types contain.
    fn matches(&self, reader: &Type, writer: &Type) -> Checked<bool> {
        self.work.spend(1)?;
        Ok(match (reader, writer) {
            (Type::Record(reader, _), Type::Record(writer, _))
            | (Type::Enum(reader, ..), Type::Enum(writer, ..))
            | (Type::Fixed(reader, ..), Type::Fixed(writer, ..)) => {
                self.work.spend(reader.aliases.len())?;
                names_match(reader, writer)
            }
            (Type::Long, Type::Int)
            | (Type::Float, Type::Int | Type::Long)
            | (Type::Double, Type::Int | Type::Long | Type::Float)
            | (Type::String, Type::Bytes(_))
            | (Type::Bytes(_), Type::String) => true,
            _ => std::mem::discriminant(reader) == std::mem::discriminant(writer),
        })
    }

    fn fields(&self, reader: &[Field], writer: &[Field]) -> Checked {
        self.work.spend(writer.len())?;
        let written = BTreeMap::from_iter(writer.iter().map(|field| (&field.name, field.type_id)));
        for field in reader {
            self.work.spend(1 + field.aliases.len())?;
            let mut names = std::iter::once(&field.name).chain(&field.aliases);
            let result = match names.find_map(|name| written.get(name)) {
                Some(written) => self.check(field.type_id, *written),
                None if field.default.is_some() => Ok(()),
                None => {
                    mismatch("the writer lacks the field, and the reader has no default for it")
                }
            };
            at(&field.name, result)?;
        }
        Ok(())
    }
}

fn names_match(reader: &Name, writer: &Name) -> bool {
    let (namespace, name) = reader.parts();
    let is_alias =
        |alias: &String| *alias == writer.full || (namespace, &**alias) == writer.parts();
    name == writer.parts().1 || reader.aliases.iter().any(is_alias)
}

fn scale_of(of: &Type) -> Scale {
    match of {
        Type::Bytes(scale) | Type::Fixed(.., scale) => *scale,
        _ => None,
    }
}
