//! The requests with a schema in their body: to register it, to look it up, and to test it.

use highwater_metadata::acl::Operation;
use highwater_schema::{Definition, Reference, Schema};
use serde::Deserialize;
use serde_json::{Value, json};

use super::settings::is_unset;
use super::{Call, Change, Reply, check_new_subject, parse_version};
use crate::Changes;
use crate::error::{Code, Error, Result};
use crate::record::{Record, Setting, VersionValue};
use crate::state::{ENTRY_BYTES, Version};

/// The size of the earlier versions with which one request compares, with their references.
const COMPARED_BYTES_MAX: usize = 32 << 20;

/// The highest id, which Java's clients read as an `int`.
const ID_MAX: u32 = i32::MAX as u32;

#[derive(Deserialize)]
struct Input {
    #[serde(flatten)]
    definition: Definition,
    /// For the mode IMPORT. Some clients send -1 or 0 for none.
    id: Option<i32>,
    version: Option<i32>,
    #[serde(default, rename = "ruleSet")]
    rule_set: Value,
    #[serde(default)]
    metadata: Value,
}

impl Call<'_> {
    pub(super) fn look_up(&self, subject: &str) -> Result<Reply> {
        self.require_read(subject)?;
        let versions = self.existing(subject, self.flag("deleted"))?;
        let definition = self.schema_input()?.definition;
        let found = match self.find_text(&versions, &definition) {
            None => self.find_equal(&versions, &self.parse(&definition)?),
            found => found,
        };
        let missing =
            || Code::NoSuchSchema.because(format!("Schema not found in subject '{subject}'."));
        Ok(Reply::of(self.view(subject, found.ok_or_else(missing)?)))
    }

    pub(super) fn register(&self, subject: &str) -> Result<Reply> {
        self.rights.require(Operation::Write, Some(subject))?;
        let input = self.schema_input()?;
        let mut definition = input.definition;
        let given_id = input.id.filter(|id| *id > 0).map(i32::cast_unsigned);
        let given_version = input.version.filter(|number| *number > 0);
        let mut versions = self.versions(subject, false);
        versions.retain(|known| given_id.is_none_or(|id| id == known.id));
        versions.retain(|known| given_version.is_none_or(|number| number == known.number));
        // Each producer registers its schema when it starts, so this needs no parsing.
        if let Some(known) = self.find_text(&versions, &definition) {
            return Ok(Reply::of(json!({"id": known.id})));
        }
        let schema = self.parse(&definition)?;
        if let Some(known) = self.find_equal(&versions, &schema) {
            return Ok(Reply::of(json!({"id": known.id})));
        }
        check_new_subject(subject)?;
        self.require_writable(Some(subject))?;
        for reference in &definition.references {
            self.referenced(reference)?;
        }
        let last = self.versions(subject, true).pop();
        let next = last.map_or(0, |last| last.number).checked_add(1);
        let number = given_version
            .or(next)
            .ok_or_else(|| Code::NotPermitted.because("The subject has no version left."))?;
        if self.state.effective(Setting::Mode, Some(subject)) == "IMPORT" {
            self.check_import(subject, number, given_id, &schema)?;
        } else if given_id.is_some() || Some(number) != next {
            return Err(Code::NotPermitted.because(format!(
                "To choose the id or the version, set the mode of subject '{subject}' to IMPORT."
            )));
        } else if let [problem, ..] = &self.problems(subject, &schema, &self.earlier(subject))?[..]
        {
            let why = format!("The schema is incompatible with subject '{subject}'. {problem}");
            return Err(Code::Incompatible.because(why));
        }
        let fresh = (self.state.highest_id < ID_MAX).then(|| self.state.highest_id + 1);
        let id = given_id.or(self.state.ids_of(&schema).next()).or(fresh);
        let id = id.ok_or_else(|| Code::NotPermitted.because("The registry has no id left."))?;
        // All records of an id have the same text, which is one that other registries can read.
        match (self.state.schemas.get(&id), schema.converted_text()) {
            (Some(stored), _) => definition = Definition::clone(&stored.definition),
            (None, Some(text)) => text.clone_into(&mut definition.text),
            (None, None) => {}
        }
        let value = VersionValue {
            subject: subject.to_owned(),
            version: number,
            id,
            definition,
            deleted: false,
            others: Default::default(),
        };
        Ok(Reply::of(json!({"id": id})).after(Change {
            records: vec![Record::version(&value)],
            added_len: 2 * (ENTRY_BYTES + subject.len()) + value.definition.text.len(),
            needs: Changes::Registrations,
            action: "RegisterSchema",
            subject: Some(value.subject),
            details: format!("version={number}, id={id}"),
        }))
    }

    /// Compares with `version`, or else as a registration would.
    pub(super) fn test(&self, subject: &str, version: Option<&str>) -> Result<Reply> {
        self.require_read(subject)?;
        let earlier = match version {
            None => self.earlier(subject),
            // Any schema can be the first.
            Some(text) if parse_version(text)?.is_none() => {
                Vec::from_iter(self.versions(subject, false).pop())
            }
            Some(text) => vec![self.version(subject, text, false)?],
        };
        let schema = self.parse(&self.schema_input()?.definition)?;
        let problems = self.problems(subject, &schema, &earlier)?;
        let mut body = json!({"is_compatible": problems.is_empty()});
        if self.flag("verbose") {
            body["messages"] = problems.into();
        }
        Ok(Reply::of(body))
    }

    /// The body, with a number for the version of each reference, which the user must be allowed to read.
    fn schema_input(&self) -> Result<Input> {
        let mut input: Input = self.input(Code::InvalidSchema)?;
        if !is_unset(&input.rule_set) || !is_unset(&input.metadata) {
            return Err(Code::InvalidSchema.because("Rule sets and metadata are not supported."));
        }
        for reference in &mut input.definition.references {
            self.require_read(&reference.subject)?;
            if reference.version == -1 {
                reference.version = self.referenced(reference)?.number;
            }
        }
        Ok(input)
    }

    /// The version that `reference` names, which must not be soft-deleted.
    fn referenced(&self, reference: &Reference) -> Result<&Version> {
        let text = match reference.version {
            -1 => "latest".to_owned(),
            number => number.to_string(),
        };
        let found = self.version(&reference.subject, &text, false);
        found.map_err(|Error { message, .. }| {
            Code::InvalidSchema.because(format!("The schema has an invalid reference. {message}"))
        })
    }

    fn parse(&self, definition: &Definition) -> Result<Schema> {
        let format = definition.format.name();
        let invalid =
            |why| Code::InvalidSchema.because(format!("The schema is not valid {format}: {why}."));
        self.state.parse(definition).map_err(invalid)
    }

    /// The last of `versions` with exactly this definition.
    fn find_text<'v>(&self, versions: &[&'v Version], wanted: &Definition) -> Option<&'v Version> {
        let mut versions = versions.iter().copied();
        versions.rfind(|version| **self.state.definition(version) == *wanted)
    }

    fn find_equal<'v>(&self, versions: &[&'v Version], schema: &Schema) -> Option<&'v Version> {
        let mut versions = versions.iter().copied();
        versions.rfind(|version| self.state.ids_of(schema).any(|id| id == version.id))
    }

    fn check_import(
        &self,
        subject: &str,
        number: i32,
        id: Option<u32>,
        schema: &Schema,
    ) -> Result<()> {
        let is_equal = |id: u32| self.state.ids_of(schema).any(|equal| equal == id);
        let occupant = self.state.version(subject, number);
        let why = match id {
            None => {
                format!("Subject '{subject}' is in the mode IMPORT, in which a schema needs an id.")
            }
            Some(id) if self.state.schemas.contains_key(&id) && !is_equal(id) => {
                format!("The id {id} belongs to another schema.")
            }
            Some(id) if occupant.is_some_and(|version| version.id != id) => {
                format!("Version {number} of subject '{subject}' has another id.")
            }
            Some(_) => return Ok(()),
        };
        Err(Code::NotPermitted.because(why))
    }

    /// The versions with which a new one is compared.
    fn earlier(&self, subject: &str) -> Vec<&Version> {
        let mut versions = self.versions(subject, false);
        let level = self.state.effective(Setting::Compatibility, Some(subject));
        if !level.ends_with("_TRANSITIVE") {
            versions.drain(..versions.len().saturating_sub(1));
        }
        versions
    }

    /// A sentence for each way in which `schema` conflicts with the newest of `earlier` that it conflicts with.
    fn problems(
        &self,
        subject: &str,
        schema: &Schema,
        earlier: &[&Version],
    ) -> Result<Vec<String>> {
        let level = self.state.effective(Setting::Compatibility, Some(subject));
        let (mut problems, mut compared_len) = (Vec::new(), 0);
        for version in earlier.iter().rev().filter(|_| level != "NONE") {
            let number = version.number;
            let old = match self.state.parse(self.state.definition(version)) {
                Ok(old) => old,
                Err(why) => {
                    return Ok(vec![format!(
                        "Version {number} cannot be compared, because it is not valid: {why}."
                    )]);
                }
            };
            compared_len += old.source_len();
            if compared_len > COMPARED_BYTES_MAX {
                let why = format!(
                    "The versions that {level} compares have more than {COMPARED_BYTES_MAX} bytes. Delete old ones."
                );
                return Err(Code::NotPermitted.because(why));
            }
            if !level.starts_with("FORWARD")
                && let Err(why) = schema.can_read(&old)
            {
                problems.push(format!("Under {level}, the new schema (the reader) must read version {number} (the writer), but {why}."));
            }
            if !level.starts_with("BACKWARD")
                && let Err(why) = old.can_read(schema)
            {
                problems.push(format!("Under {level}, version {number} (the reader) must read the new schema (the writer), but {why}."));
            }
            if !problems.is_empty() {
                break;
            }
        }
        Ok(problems)
    }
}
