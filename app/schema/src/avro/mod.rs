//! Avro schemas. Source: the Avro specification 1.12, "Schema Declaration".

mod decode;
mod encode;
mod resolution;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use crate::definition::Dependencies;
use crate::limits::SCHEMA_MEMORY_MAX;
use crate::schema::{not_json, too_many_declarations};
use crate::work::brief;

pub(crate) use decode::read_long;
pub(crate) use encode::put_long;

/// The most digits of a decimal that is shown as one. They fit an `i128`.
const DECIMAL_DIGITS_MAX: u64 = 38;

/// The size of a full name in bytes. Each use of a name copies its namespace.
const NAME_BYTES_MAX: usize = 1_024;

/// An index into [`AvroSchema::types`].
type TypeId = usize;

/// The scale, if bytes are a decimal.
type Scale = Option<u32>;

/// All types of a schema and of its references.
pub(crate) struct AvroSchema {
    types: Vec<Type>,
    root: TypeId,
}

enum Type {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    String,
    Bytes(Scale),
    Array(TypeId),
    Map(TypeId),
    /// With the shapes that several of its branches have.
    Union(Vec<TypeId>, Vec<Shape>),
    Record(Name, Vec<Field>),
    /// With its symbols and its default.
    Enum(Name, Vec<String>, Option<String>),
    /// With its size in bytes.
    Fixed(Name, usize, Scale),
}

/// What several types have in common in JSON, so that a union of them must name its branch.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Shape {
    String,
    Object,
}

struct Name {
    full: String,
    /// As they are written, with or without a namespace.
    aliases: Vec<String>,
}

struct Field {
    name: String,
    aliases: Vec<String>,
    type_id: TypeId,
    default: Option<Value>,
}

impl Name {
    /// The namespace and the name without it.
    fn parts(&self) -> (&str, &str) {
        self.full.rsplit_once('.').unwrap_or(("", &self.full))
    }
}

impl Type {
    /// Whether its JSON has one of `shapes`.
    fn has_shape(&self, shapes: &[Shape]) -> bool {
        match self {
            Self::String | Self::Bytes(_) | Self::Enum(..) | Self::Fixed(..) => {
                shapes.contains(&Shape::String)
            }
            Self::Map(_) | Self::Record(..) => shapes.contains(&Shape::Object),
            _ => false,
        }
    }

    /// The name by which a union tells it from its other branches.
    fn name(&self) -> &str {
        match self {
            Self::Null => "null",
            Self::Boolean => "boolean",
            Self::Int => "int",
            Self::Long => "long",
            Self::Float => "float",
            Self::Double => "double",
            Self::String => "string",
            Self::Bytes(_) => "bytes",
            Self::Array(_) => "array",
            Self::Map(_) => "map",
            Self::Union(..) => "union",
            Self::Record(name, _) | Self::Enum(name, ..) | Self::Fixed(name, ..) => &name.full,
        }
    }
}

impl AvroSchema {
    /// Returns the schema and its canonical text. That keeps docs and defaults, unlike the
    /// specification's Parsing Canonical Form.
    pub(crate) fn parse(text: &str, others: &Dependencies) -> Result<(Self, String), String> {
        let mut parser = Parser::default();
        for other in &others.all {
            parser.parse_text(&other.text)?;
        }
        let (root, json) = parser.parse_text(text)?;
        let types = parser.types;
        Ok((Self { types, root }, json.to_string()))
    }
}

#[derive(Default)]
struct Parser {
    types: Vec<Type>,
    names: BTreeMap<String, TypeId>,
    names_len: usize,
    /// The first type of the current text. It may define a name of an earlier text again.
    first: TypeId,
}

impl Parser {
    /// `serde_json` bounds the nesting.
    fn parse_text(&mut self, text: &str) -> Result<(TypeId, Value), String> {
        let mut json = serde_json::from_str(text).map_err(not_json)?;
        self.first = self.types.len();
        Ok((self.parse(&mut json, "")?, json))
    }

    /// Also brings `json` into its canonical form.
    fn parse(&mut self, json: &mut Value, namespace: &str) -> Result<TypeId, String> {
        match json {
            Value::String(name) => self.named(name, namespace, None),
            Value::Array(branches) => self.union(branches, namespace),
            Value::Object(object) => {
                let id = self.complex(object, namespace)?;
                if object.len() == 1 {
                    *json = object["type"].take();
                }
                Ok(id)
            }
            other => Err(format!("{} is not a type", brief(other))),
        }
    }

    fn add(&mut self, parsed: Type) -> TypeId {
        self.types.push(parsed);
        self.types.len() - 1
    }

    fn named(&mut self, name: &str, namespace: &str, scale: Scale) -> Result<TypeId, String> {
        let primitive = match name {
            "null" => Type::Null,
            "boolean" => Type::Boolean,
            "int" => Type::Int,
            "long" => Type::Long,
            "float" => Type::Float,
            "double" => Type::Double,
            "string" => Type::String,
            "bytes" => Type::Bytes(scale),
            _ => {
                let known = self.names.get(&full_name(name, namespace));
                return known.or(self.names.get(name)).copied().ok_or_else(|| {
                    let name = brief(&name);
                    format!("the type {name} is not defined before its use, or by a reference")
                });
            }
        };
        Ok(self.add(primitive))
    }

    fn union(&mut self, branches: &mut [Value], namespace: &str) -> Result<TypeId, String> {
        let (mut ids, mut names) = (Vec::new(), BTreeSet::new());
        for branch in branches {
            let id = self.parse(branch, namespace)?;
            let name = self.types[id].name();
            if matches!(self.types[id], Type::Union(..)) || !names.insert(name.to_owned()) {
                return Err(format!("a union contains a second {}", brief(&name)));
            }
            ids.push(id);
        }
        let mut shared = vec![Shape::String, Shape::Object];
        let types = || ids.iter().map(|id| &self.types[*id]);
        shared.retain(|shape| types().filter(|of| of.has_shape(&[*shape])).count() > 1);
        Ok(self.add(Type::Union(ids, shared)))
    }

    fn complex(&mut self, object: &mut Object, namespace: &str) -> Result<TypeId, String> {
        let Value::String(kind) = member(object, "type")? else {
            return self.parse(&mut object["type"], namespace);
        };
        let (kind, scale) = (kind.clone(), scale_of(object));
        let parsed = match &*kind {
            "array" => Type::Array(self.parse(member(object, "items")?, namespace)?),
            "map" => Type::Map(self.parse(member(object, "values")?, namespace)?),
            "record" | "error" => return self.record(object, namespace),
            "enum" => enumeration(self.define(object, namespace)?, object)?,
            "fixed" => {
                let size = member(object, "size")?.as_u64();
                let size = size.and_then(|size| size.try_into().ok());
                let size = size.ok_or("the size of a fixed type is not a whole number")?;
                let name = self.define(object, namespace)?;
                Type::Fixed(name, size, scale)
            }
            name => return self.named(name, namespace, scale),
        };
        Ok(self.add(parsed))
    }

    /// Binds the name in `object` to the type that is added next.
    fn define(&mut self, object: &mut Object, enclosing: &str) -> Result<Name, String> {
        let name = name_of(object)?;
        let namespace = object.get("namespace").and_then(Value::as_str);
        let full = full_name(&name, namespace.unwrap_or(enclosing));
        // Namespaces with hyphens are common, and Java's parser long accepted them.
        check_name(full.rsplit('.').next().unwrap_or_default())?;
        if full.len() > NAME_BYTES_MAX {
            return Err(format!("a name has more than {NAME_BYTES_MAX} bytes"));
        }
        // Each type has copies of its namespace.
        self.names_len += 4 * full.len();
        if self.names_len > SCHEMA_MEMORY_MAX {
            return Err(too_many_declarations());
        }
        if self.names.insert(full.clone(), self.types.len()) >= Some(self.first) {
            return Err(format!("the type {full} is defined twice"));
        }
        let aliases = strings(object, "aliases")?;
        Ok(Name { full, aliases })
    }

    fn record(&mut self, object: &mut Object, enclosing: &str) -> Result<TypeId, String> {
        let name = self.define(object, enclosing)?;
        let namespace = name.parts().0.to_owned();
        let id = self.add(Type::Record(name, Vec::new()));
        let declared = member(object, "fields")?.as_array_mut();
        let (mut parsed, mut names) = (Vec::new(), BTreeSet::new());
        for field in declared.ok_or("the fields of a record are not an array")? {
            let field = field.as_object_mut().ok_or("a field is not an object")?;
            let name = name_of(field)?;
            check_name(&name)?;
            if !names.insert(name.clone()) {
                return Err(format!("a record has the field {} twice", brief(&name)));
            }
            parsed.push(Field {
                type_id: self.parse(member(field, "type")?, &namespace)?,
                aliases: strings(field, "aliases")?,
                default: field.get("default").cloned(),
                name,
            });
        }
        if let Type::Record(_, fields) = &mut self.types[id] {
            *fields = parsed;
        }
        Ok(id)
    }
}

type Object = Map<String, Value>;

fn enumeration(name: Name, object: &mut Object) -> Result<Type, String> {
    member(object, "symbols")?;
    let symbols = strings(object, "symbols")?;
    symbols.iter().try_for_each(|symbol| check_name(symbol))?;
    if BTreeSet::from_iter(&symbols).len() < symbols.len() {
        return Err(format!("the enum {} has a symbol twice", name.full));
    }
    let default = match object.get("default") {
        None | Some(Value::Null) => None,
        Some(Value::String(symbol)) if symbols.contains(symbol) => Some(symbol.clone()),
        Some(_) => return Err(format!("the default of {} is not a symbol", name.full)),
    };
    Ok(Type::Enum(name, symbols, default))
}

fn member<'a>(object: &'a mut Object, key: &str) -> Result<&'a mut Value, String> {
    let missing = || format!("a type or a field lacks \"{key}\"");
    object.get_mut(key).ok_or_else(missing)
}

fn name_of(object: &mut Object) -> Result<String, String> {
    let name = member(object, "name")?.as_str();
    Ok(name.ok_or("a name is not a string")?.to_owned())
}

fn strings(object: &Object, key: &str) -> Result<Vec<String>, String> {
    let strings = object.get(key).map(serde::Deserialize::deserialize);
    let strings = strings.unwrap_or(Ok(Vec::new()));
    strings.map_err(|_| format!("\"{key}\" is not an array of strings"))
}

fn full_name(name: &str, namespace: &str) -> String {
    if name.contains('.') || namespace.is_empty() {
        name.trim_start_matches('.').to_owned()
    } else {
        format!("{namespace}.{name}")
    }
}

/// Letters may be of any script, as in Java's parser.
fn check_name(name: &str) -> Result<(), String> {
    let is_valid = name.starts_with(|first: char| first.is_alphabetic() || first == '_')
        && (name.chars()).all(|letter| letter.is_alphanumeric() || letter == '_');
    let invalid = || format!("\"{}\" is not a valid name", brief(&name));
    is_valid.then_some(()).ok_or_else(invalid)
}

/// The scale of a decimal. As the specification asks, an invalid logical type is ignored.
fn scale_of(object: &Object) -> Scale {
    (object.get("logicalType")? == "decimal").then_some(())?;
    let precision = object.get("precision")?.as_u64()?;
    let scale = object.get("scale").map_or(Some(0), Value::as_u64)?;
    (scale <= precision.min(DECIMAL_DIGITS_MAX)).then_some(scale as u32)
}
