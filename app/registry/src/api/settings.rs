//! `/config` and `/mode`, of the registry and of a subject.

use highwater_metadata::acl::Operation;
use serde_json::{Map, Value, json};

use super::{Call, Change, Reply, check_new_subject, no_such_path};
use crate::Changes;
use crate::error::{Code, Error, Result};
use crate::record::{Key, Record, Setting};
use crate::state::ENTRY_BYTES;

const LEVELS: &[&str] = &[
    "NONE",
    "BACKWARD",
    "BACKWARD_TRANSITIVE",
    "FORWARD",
    "FORWARD_TRANSITIVE",
    "FULL",
    "FULL_TRANSITIVE",
];
const MODES: &[&str] = &["READWRITE", "READONLY", "IMPORT"];

impl Call<'_> {
    pub(super) fn setting(
        &self,
        method: &str,
        setting: Setting,
        subject: Option<&str>,
    ) -> Result<Reply> {
        if method == "GET" {
            subject.map_or(Ok(()), |subject| self.require_read(subject))?;
            return self.current(setting, subject, self.flag("defaultToGlobal"));
        }
        self.rights.require(Operation::AlterConfigs, subject)?;
        if setting == Setting::Compatibility {
            self.require_writable(subject)?;
        }
        let (reply, records, value) = match method {
            "PUT" => {
                subject.map_or(Ok(()), check_new_subject)?;
                let (field, value) = self.new_value(setting, subject)?;
                let record = Record::setting(setting, subject, value);
                (Reply::of(json!({field: value})), vec![record], value)
            }
            "DELETE" => {
                let key = Key::Setting(setting, subject.map(str::to_owned));
                let records = self.state.tombstones(&key).collect();
                (self.current(setting, subject, false)?, records, "unset")
            }
            _ => return Err(no_such_path()),
        };
        let is_new = subject.is_some() && self.state.setting(setting, subject).is_none();
        Ok(reply.after(Change {
            records,
            added_len: if is_new { ENTRY_BYTES } else { 0 },
            needs: Changes::All,
            action: "AlterSchemaConfig",
            subject: subject.map(str::to_owned),
            details: format!("{}={value}", setting.field()),
        }))
    }

    fn current(&self, setting: Setting, subject: Option<&str>, may_inherit: bool) -> Result<Reply> {
        let is_set = may_inherit || self.state.setting(setting, subject).is_some();
        if !is_set && let Some(subject) = subject {
            return Err(unset(setting, subject));
        }
        let value = self.state.effective(setting, subject);
        Ok(Reply::of(json!({setting.field(): value})))
    }

    /// The field of the body, and its value.
    fn new_value(&self, setting: Setting, subject: Option<&str>) -> Result<(&str, &str)> {
        let (field, values, code) = match setting {
            Setting::Compatibility => ("compatibility", LEVELS, Code::InvalidCompatibility),
            Setting::Mode => ("mode", MODES, Code::InvalidMode),
        };
        let mut input: Map<String, Value> = self.input(Code::BadRequest)?;
        let given = input.remove(field).unwrap_or_default();
        // Schemas are always compared without their layout.
        input.remove("normalize");
        if let Some((other, _)) = input.iter().find(|(_, value)| !is_unset(value)) {
            let why = format!("The field \"{other}\" is not supported. Send only \"{field}\".");
            return Err(code.because(why));
        }
        let given = given.as_str().unwrap_or_default().to_ascii_uppercase();
        let Some(&value) = values.iter().find(|value| **value == given) else {
            return Err(code.because(format!("\"{field}\" must be one of {}.", values.join(", "))));
        };
        let mut affected = self.state.versions(subject);
        if value == "IMPORT"
            && self.state.effective(setting, subject) != value
            && !self.flag("force")
            && affected.any(|(_, version)| !version.is_deleted)
        {
            return Err(Code::NotPermitted.because("The mode IMPORT is for subjects that have no schemas. Set force=true to import beside them."));
        }
        Ok((field, value))
    }
}

fn unset(setting: Setting, subject: &str) -> Error {
    let (code, name) = match setting {
        Setting::Compatibility => (Code::NoSubjectConfig, "compatibility level"),
        Setting::Mode => (Code::NoSubjectMode, "mode"),
    };
    code.because(format!("Subject '{subject}' has no {name} of its own."))
}

/// Whether a client has sent a field without asking for anything.
pub(super) fn is_unset(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.values().all(is_unset),
        Value::String(text) => text.is_empty(),
        Value::Bool(true) | Value::Number(_) => false,
    }
}
