//! Prints a `FileDescriptorProto` as `.proto` text.
//!
//! The descriptor may be invalid: the text is then too, and the compiler reports it. Messages keep
//! their order, with the implicit ones of maps and groups, because records refer to them by index.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{Display, Write};

use prost_reflect::text_format::FormatOptions;
use prost_reflect::{DynamicMessage, Kind, ReflectMessage, Value};

/// The scalar types, by their number in `FieldDescriptorProto.Type`.
const TYPES: &str = "? double float int64 uint64 int32 fixed64 fixed32 bool string ? ? bytes uint32 ? \
    sfixed32 sfixed64 sint32 sint64";
const GROUP: i32 = 10;
const STRING: i32 = 9;
const BYTES: i32 = 12;

/// The largest field number.
const NUMBER_MAX: i32 = (1 << 29) - 1;

pub(super) fn file(file: &DynamicMessage) -> Result<String, String> {
    let file = Node(file);
    let syntax = match file.text("syntax") {
        "" => "proto2",
        "editions" => return Err(super::EDITIONS.to_owned()),
        syntax => syntax,
    };
    let mut printer = Printer {
        out: String::new(),
        depth: 0,
        is_proto3: syntax == "proto3",
    };
    printer.line(format!("syntax = {};", quoted(syntax)));
    if !file.text("package").is_empty() {
        printer.line(format!("package {};", file.text("package")));
    }
    let public = file.values("public_dependency").iter();
    let public = BTreeSet::from_iter(public.filter_map(Value::as_i32));
    for (index, path) in (0..).zip(file.values("dependency")) {
        let is_public = public.contains(&index);
        let kind = if is_public { "public " } else { "" };
        let path = quoted(path.as_str().unwrap_or_default());
        printer.line(format!("import {kind}{path};"));
    }
    printer.options(file);
    printer.declarations(file, &mut Scope::new(file, "message_type"));
    for service in file.children("service") {
        printer.service(service);
    }
    Ok(printer.out)
}

/// A part of the descriptor.
#[derive(Clone, Copy)]
struct Node<'a>(&'a DynamicMessage);

impl<'a> Node<'a> {
    /// The field `name`, if it is set.
    fn get(self, name: &str) -> Option<&'a Value> {
        match self.0.get_field_by_name(name)? {
            Cow::Borrowed(value) => Some(value),
            Cow::Owned(_) => None,
        }
    }

    fn text(self, name: &str) -> &'a str {
        self.get(name).and_then(Value::as_str).unwrap_or_default()
    }

    fn name(self) -> &'a str {
        self.text("name")
    }

    fn number(self, name: &str) -> Option<i32> {
        let value = self.get(name)?;
        value.as_i32().or(value.as_enum_number())
    }

    fn flag(self, name: &str) -> bool {
        self.get(name) == Some(&Value::Bool(true))
    }

    fn values(self, name: &str) -> &'a [Value] {
        self.get(name).and_then(Value::as_list).unwrap_or_default()
    }

    fn children(self, name: &str) -> impl Iterator<Item = Node<'a>> + use<'a> {
        let values = self.values(name).iter();
        values.filter_map(Value::as_message).map(Node)
    }

    fn options(self) -> Option<Node<'a>> {
        self.get("options")?.as_message().map(Node)
    }

    fn is_map_entry(self) -> bool {
        self.options().is_some_and(|all| all.flag("map_entry"))
    }

    /// The type of a field.
    fn type_name(self) -> &'a str {
        let scalar = || TYPES.split(' ').nth(self.number("type")?.try_into().ok()?);
        let named = Some(self.text("type_name")).filter(|name| !name.is_empty());
        named.or_else(scalar).unwrap_or("?")
    }
}

/// The messages that are declared in a file or a message.
struct Scope<'a> {
    messages: Vec<Node<'a>>,
    indexes: BTreeMap<&'a str, usize>,
    /// How many are printed.
    printed_count: usize,
}

impl<'a> Scope<'a> {
    fn new(parent: Node<'a>, field: &str) -> Self {
        let messages = Vec::from_iter(parent.children(field));
        let names = messages.iter().map(|message| message.name());
        Self {
            indexes: names.zip(0..).collect(),
            messages,
            printed_count: 0,
        }
    }

    /// The index of the message that the map or the group `field` declares.
    fn implicit(&self, field: Node<'_>) -> Option<usize> {
        let name = field.text("type_name").rsplit('.').next()?;
        let index = *self.indexes.get(name)?;
        let is_implicit =
            field.number("type") == Some(GROUP) || self.messages[index].is_map_entry();
        (is_implicit && index >= self.printed_count).then_some(index)
    }
}

struct Printer {
    out: String,
    depth: usize,
    is_proto3: bool,
}

impl Printer {
    fn line(&mut self, text: impl Display) {
        let _ = writeln!(self.out, "{:1$}{text}", "", 2 * self.depth);
    }

    fn open(&mut self, head: impl Display) {
        self.line(format!("{head} {{"));
        self.depth += 1;
    }

    fn close(&mut self) {
        self.depth -= 1;
        self.line('}');
    }

    fn options(&mut self, owner: Node<'_>) {
        for option in options_of(owner) {
            self.line(format!("option {option};"));
        }
    }

    /// What both a file and a message can contain.
    fn declarations(&mut self, parent: Node<'_>, scope: &mut Scope<'_>) {
        for field in parent.children("extension") {
            self.messages_until(scope.implicit(field).unwrap_or(0), scope);
            self.open(format!("extend {}", field.text("extendee")));
            self.field(field, scope);
            self.close();
        }
        self.messages_until(scope.messages.len(), scope);
        for enumeration in parent.children("enum_type") {
            self.open(format!("enum {}", enumeration.name()));
            self.options(enumeration);
            for value in enumeration.children("value") {
                let end = assignment(value, options_of(value));
                self.line(format!("{} {end};", value.name()));
            }
            self.reserved(enumeration, 0);
            self.close();
        }
    }

    fn messages_until(&mut self, end: usize, scope: &mut Scope<'_>) {
        while scope.printed_count < end {
            let message = scope.messages[scope.printed_count];
            scope.printed_count += 1;
            self.message(format!("message {}", message.name()), message);
        }
    }

    /// A message or a group.
    fn message(&mut self, head: String, message: Node<'_>) {
        self.open(head);
        self.options(message);
        let scope = &mut Scope::new(message, "nested_type");
        let oneofs = Vec::from_iter(message.children("oneof_decl"));
        let fields = Vec::from_iter(message.children("field"));
        for run in fields.chunk_by(|a, b| oneof_of(*a).is_some() && oneof_of(*a) == oneof_of(*b)) {
            let implicit = run.iter().find_map(|field| scope.implicit(*field));
            self.messages_until(implicit.unwrap_or(0), scope);
            let oneof = oneof_of(run[0]).and_then(|index| oneofs.get(index));
            if let Some(oneof) = oneof {
                self.open(format!("oneof {}", oneof.name()));
                self.options(*oneof);
            }
            run.iter().for_each(|field| self.field(*field, scope));
            if oneof.is_some() {
                self.close();
            }
        }
        self.declarations(message, scope);
        for range in message.children("extension_range") {
            self.line(format!("extensions {};", range_text(range, 1)));
        }
        self.reserved(message, 1);
        self.close();
    }

    /// The ranges of a message end `excess` after their last number.
    fn reserved(&mut self, owner: Node<'_>, excess: i32) {
        for range in owner.children("reserved_range") {
            self.line(format!("reserved {};", range_text(range, excess)));
        }
        let names = owner.values("reserved_name");
        for name in names.iter().filter_map(Value::as_str) {
            self.line(format!("reserved {};", quoted(name)));
        }
    }

    fn field(&mut self, field: Node<'_>, scope: &mut Scope<'_>) {
        let is_plain = self.is_proto3 && !field.flag("proto3_optional");
        let label = match field.number("label") {
            Some(2) => "required ",
            Some(3) => "repeated ",
            _ if is_plain || oneof_of(field).is_some() => "",
            _ => "optional ",
        };
        let (name, end) = (field.name(), assignment(field, field_options(field)));
        let Some(index) = scope.implicit(field) else {
            return self.line(format!("{label}{} {name} {end};", field.type_name()));
        };
        // No text compiles to a descriptor with a message between two groups of a oneof.
        if index != scope.printed_count {
            return self.line("a group of a oneof follows a message");
        }
        scope.printed_count += 1;
        let message = scope.messages[index];
        if message.is_map_entry() {
            let types = Vec::from_iter(message.children("field").map(Node::type_name));
            self.line(format!("map<{}> {name} {end};", types.join(", ")));
        } else {
            self.message(format!("{label}group {} {end}", message.name()), message);
        }
    }

    fn service(&mut self, service: Node<'_>) {
        self.open(format!("service {}", service.name()));
        self.options(service);
        for method in service.children("method") {
            let side = |streams, name| {
                let stream = if method.flag(streams) { "stream " } else { "" };
                format!("({stream}{})", method.text(name))
            };
            let input = side("client_streaming", "input_type");
            let output = side("server_streaming", "output_type");
            self.open(format!("rpc {}{input} returns {output}", method.name()));
            self.options(method);
            self.close();
        }
        self.close();
    }
}

/// The oneof of `field`, unless that only stands for proto3's `optional`.
fn oneof_of(field: Node<'_>) -> Option<usize> {
    let index = field.number("oneof_index")?.try_into().ok();
    index.filter(|_| !field.flag("proto3_optional"))
}

fn range_text(range: Node<'_>, excess: i32) -> String {
    let first = range.number("start").unwrap_or(0);
    match range.number("end").unwrap_or(0).saturating_sub(excess) {
        last if last == first => first.to_string(),
        NUMBER_MAX.. if excess == 1 => format!("{first} to max"),
        last => format!("{first} to {last}"),
    }
}

fn field_options(field: Node<'_>) -> Vec<String> {
    let mut options = Vec::new();
    if let Some(default) = field.get("default_value").and_then(Value::as_str) {
        options.push(match field.number("type") {
            Some(STRING) => format!("default = {}", quoted(default)),
            Some(BYTES) => format!("default = \"{default}\""),
            _ => format!("default = {default}"),
        });
    }
    let json_name = field.text("json_name");
    if !json_name.is_empty() && json_name != camel_case(field.name()) {
        options.push(format!("json_name = {}", quoted(json_name)));
    }
    options.extend(options_of(field));
    options
}

/// The default JSON name of a field.
fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let first = words.next().unwrap_or_default().to_owned();
    words.fold(first, |mut camel, word| {
        let mut letters = word.chars();
        camel.extend(letters.next().map(|letter| letter.to_ascii_uppercase()));
        camel + letters.as_str()
    })
}

/// The end of a field or an enum value: `= NUMBER [OPTIONS]`.
fn assignment(owner: Node<'_>, options: Vec<String>) -> String {
    let number = owner.number("number").unwrap_or(0);
    if options.is_empty() {
        return format!("= {number}");
    }
    format!("= {number} [{}]", options.join(", "))
}

/// Each option as `NAME = VALUE`. Those that the descriptor's pool does not declare are left out.
fn options_of(owner: Node<'_>) -> Vec<String> {
    let Some(Node(options)) = owner.options() else {
        return Vec::new();
    };
    let standard = options.fields();
    let standard = standard.map(|(field, value)| (field.name().to_owned(), field.kind(), value));
    let custom = options.extensions();
    let custom =
        custom.map(|(field, value)| (format!("({})", field.full_name()), field.kind(), value));
    let mut all = Vec::new();
    for (name, kind, value) in standard.chain(custom) {
        let values = value.as_list().unwrap_or(std::slice::from_ref(value));
        let values = values.iter().filter(|_| name != "uninterpreted_option");
        all.extend(values.map(|value| format!("{name} = {}", option_value(value, &kind))));
    }
    all
}

fn option_value(value: &Value, kind: &Kind) -> String {
    match (value, kind) {
        (Value::String(text), _) => quoted(text),
        (Value::Bytes(bytes), _) => quoted(bytes),
        (Value::EnumNumber(number), Kind::Enum(enumeration)) => (enumeration.get_value(*number))
            .map_or(number.to_string(), |value| value.name().to_owned()),
        (Value::Message(message), _) => {
            // Maps have no order, but the canonical text needs one.
            let format = FormatOptions::new()
                .skip_unknown_fields(true)
                .expand_any(false);
            let mut entries = Vec::new();
            for (field, value) in message.fields() {
                let single = |value| {
                    let mut part = DynamicMessage::new(message.descriptor());
                    part.set_field(&field, value);
                    part.to_text_format_with_options(&format)
                };
                let Value::Map(map) = value else {
                    entries.push(single(value.clone()));
                    continue;
                };
                let sorted = BTreeMap::from_iter(map.clone()).into_iter();
                entries.extend(sorted.map(|entry| single(Value::Map([entry].into()))));
            }
            format!("{{ {} }}", entries.join(" "))
        }
        (other, _) => other.to_string(),
    }
}

fn quoted(bytes: impl AsRef<[u8]>) -> String {
    let mut text = String::from('"');
    for chunk in bytes.as_ref().utf8_chunks() {
        for letter in chunk.valid().chars() {
            let _ = match letter {
                '"' | '\\' => write!(text, "\\{letter}"),
                ..' ' => write!(text, "\\{:03o}", u32::from(letter)),
                _ => write!(text, "{letter}"),
            };
        }
        for byte in chunk.invalid() {
            let _ = write!(text, "\\{byte:03o}");
        }
    }
    text + "\""
}
