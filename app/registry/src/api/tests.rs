//! Scripts of requests, against a state that is rebuilt from the compacted log after each.

use highwater_metadata::acl::Operation;
use serde_json::{Value, json};

use super::handle;
use crate::error::{Code, Result};
use crate::record::Record;
use crate::rights::Rights;
use crate::state::State;

/// All rights, except on the subjects that begin with `secret`.
struct User;

impl Rights for User {
    fn sees(&self, subject: &str) -> bool {
        !subject.starts_with("secret")
    }

    fn require(&self, _: Operation, subject: Option<&str>) -> Result<()> {
        let is_allowed = subject.is_none_or(|subject| self.sees(subject));
        is_allowed.ok_or(Code::Denied.because(""))
    }
}

/// Each line is `METHOD TARGET [BODY] => RESPONSE OR ERROR CODE`. A body `a,b=` is an Avro record with the
/// field `a`, and `b` with a default. `+NAME` refers to version 1 of that subject.
fn run(foreign: &[(Value, Value)], script: &str) {
    let foreign = foreign.iter().map(|(key, value)| Record {
        key: key.to_string().into(),
        value: Some(value.to_string().into()),
    });
    let mut log = Vec::from_iter(foreign.enumerate());
    for (line_no, line) in script.trim().lines().enumerate() {
        let mut state = State::default();
        for (offset, record) in &log {
            state.apply(*offset as u64, &record.key, record.value.as_deref());
        }
        while !state.is_indexed() {
            state.index_next();
        }
        let (request, expected) = line.trim().split_once(" => ").unwrap();
        let [method, target, body @ ..] = &Vec::from_iter(request.splitn(3, ' '))[..] else {
            panic!("{line}")
        };
        let body = body.first().map_or(String::new(), |body| body_of(body));
        let outcome = match handle(&state, &User, (method, target), body.as_bytes()) {
            Ok(reply) => {
                for record in reply.change.into_iter().flat_map(|change| change.records) {
                    log.retain(|(_, old)| old.key != record.key);
                    log.extend(record.value.is_some().then_some((100 + line_no, record)));
                }
                String::from_utf8(reply.body).unwrap()
            }
            Err(error) => format!("{} {}", error.code as u16, error.message),
        };
        assert!(outcome.starts_with(expected), "{line}\nbut: {outcome}");
    }
}

fn body_of(text: &str) -> String {
    if text.starts_with('{') {
        return text.to_owned();
    }
    let (fields, subject) = text.split_once('+').unwrap_or((text, ""));
    let field = |name: &str| match name.strip_suffix('=') {
        Some(name) => json!({"name": name, "type": "int", "default": 0}),
        None => json!({"name": name, "type": "int"}),
    };
    let fields = Vec::from_iter(fields.split(',').map(field));
    let schema = json!({"type": "record", "name": "R", "fields": fields});
    let references =
        (!subject.is_empty()).then(|| json!([{"name": "R", "subject": subject, "version": 1}]));
    json!({"schema": schema.to_string(), "references": references}).to_string()
}

#[test]
fn equal_schemas_share_an_id_and_each_level_compares_its_versions() {
    run(
        &[],
        r#"
        POST /subjects/s/versions a => {"id":1}
        POST /subjects/s/versions a,b => 409 The schema is incompatible with subject 's'. Under BACKWARD
        POST /subjects/s/versions a,b= => {"id":2}
        POST /subjects/t%2Fu/versions?normalize=False a,b= => {"id":2}
        POST /subjects/s a => {"subject":"s","version":1,"id":1,
        POST /subjects/s c => 40403
        POST /compatibility/subjects/s/versions a,b => {"is_compatible":true}
        PUT /config/s {"compatibility":"backward_transitive"} => {"compatibility":"BACKWARD_TRANSITIVE"}
        POST /compatibility/subjects/s/versions a,b => {"is_compatible":false}
        PUT /config/s {"compatibility":"FORWARD"} => {
        POST /subjects/s/versions b= => 409
        POST /subjects/s/versions a,c => {"id":3}
        PUT /config {"compatibility":"NONE","defaultRuleSet":{"domainRules":[1]}} => 42203
        GET /config/t => 40408
        GET /schemas/ids/2/subjects => ["s","t/u"]
        GET /subjects/s/versions/0 => 42202
        POST /subjects/p/versions {"schema":"{\"type\":\"string\"}"} => {"id":4}
        POST /subjects/q/versions {"schema":" \"string\""} => {"id":4}
        POST /subjects/q/versions {"schema":"\"text\""} => 42201
        POST /subjects/:.context:q/versions a => 42208"#,
    );
}

#[test]
fn a_deleted_id_is_never_reused_and_a_reference_outlives_its_users() {
    run(
        &[],
        r#"
        POST /subjects/s/versions a => {"id":1}
        POST /subjects/t/versions b+s => {"id":2}
        GET /subjects/s/versions/1/referencedby => [2]
        DELETE /subjects/s => 42206
        DELETE /subjects/t/versions/1?permanent=true => 40407
        DELETE /subjects/t/versions/latest => 1
        DELETE /subjects/t => 40404
        DELETE /subjects/s => [1]
        GET /subjects => []
        GET /schemas/ids/2 => {"references"
        DELETE /subjects/s?permanent=true => 42206
        DELETE /subjects/t?permanent=true => [1]
        GET /schemas/ids/2 => 40403
        POST /subjects/s/versions a => {"id":1}
        POST /subjects/s/versions a,b= => {"id":3}
        GET /subjects/s/versions => [2,3]
        PUT /mode {"mode":"IMPORT"} => 42205
        POST /subjects/u/versions {"schema":"\"int\"","id":9} => 42205
        PUT /mode/u {"mode":"IMPORT"} => {
        POST /subjects/u/versions {"schema":"\"int\"","id":3} => 42205
        POST /subjects/u/versions {"schema":"\"int\"","id":9,"version":4} => {"id":9}
        POST /subjects/v/versions c => {"id":10}
        PUT /mode {"mode":"READONLY"} => {
        POST /subjects/v/versions c => {"id":10}
        DELETE /subjects/v => 42205"#,
    );
}

#[test]
fn the_records_of_other_registries_are_read_and_deleted_for_good() {
    // The keys of these objects are sorted, so no key is spelled as ours are.
    let version = |subject, id, seq: Option<u32>| {
        let key =
            json!({"keytype": "SCHEMA", "subject": subject, "version": 1, "magic": 1, "seq": seq});
        let value = json!({"subject": subject, "version": 1, "id": id, "schema": "\"int\"", "deleted": false});
        (key, value)
    };
    let unknown = (json!({"keytype": "CONTEXT"}), json!(1));
    run(
        &[
            version("s", 7, Some(0)),
            version("lost", 8, Some(0)),
            unknown,
            version("secret", 5, None),
        ],
        r#"
        GET /subjects => ["s"]
        GET /schemas/ids/5 => 40301
        POST /subjects/t/versions a+secret => 40301
        POST /subjects/s/versions {"schema":"{\"type\":\"int\"}"} => {"id":7}
        DELETE /subjects/s => [1]
        DELETE /subjects/s?permanent=true => [1]
        GET /subjects?deleted=True => []
        POST /subjects/s/versions a => {"id":8}"#,
    );
}
