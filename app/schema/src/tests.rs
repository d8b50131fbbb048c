//! Records, limits and Sparkplug. `tests/schemas` compares the compatibility checks with other libraries.

use std::sync::Arc;

use serde_json::json;

use crate::Format::{Avro, Json, Protobuf};
use crate::*;

fn parse(format: Format, text: &str) -> Result<Schema, String> {
    let definition = serde_json::from_value(json!({"schemaType": format, "schema": text})).unwrap();
    Schema::parse(&definition, &mut |_| unreachable!()).map_err(|error| error.to_string())
}

/// Each line of `cases` is `DOCUMENT => OUTCOME`, where `\n` stands for a line break.
fn assert_round_trips(format: Format, text: &str, cases: &str) {
    let schema = parse(format, text).unwrap();
    for case in cases.trim().lines() {
        let (document, expected) = case.trim().split_once(" => ").unwrap();
        let mut record = Vec::new();
        let encoded = schema.encode(document.replace("\\n", "\n").as_bytes(), &[0], &mut record);
        let outcome = encoded.and_then(|()| schema.decode(&record));
        assert_eq!(outcome.unwrap_or_else(|why| why), expected);
    }
}

#[track_caller]
fn assert_invalid(format: Format, text: &str, why: &str) {
    let error = parse(format, text).err().unwrap();
    assert!(error.contains(why), "{error}");
}

#[track_caller]
fn assert_not_decoded(format: Format, text: &str, record: &[u8], why: &str) {
    let error = parse(format, text).unwrap().decode(record).unwrap_err();
    assert!(error.contains(why), "{error}");
}

#[test]
fn a_document_round_trips_or_is_rejected_with_its_place() {
    let avro = r#"{"type":"record","name":"R","fields":[{"name":"n","type":["null","float","double","R"],"default":null},
        {"name":"d","type":{"type":"bytes","logicalType":"decimal","precision":9,"scale":2},"default":"\u00ff"}]}"#;
    let cases = r#"
        {"n":0.1234567891} => {"n":0.1234567891,"d":"-0.01"}
        {"n":{"R":{"n":"NaN"}},"d":1.28} => {"n":{"n":"NaN","d":"-0.01"},"d":"1.28"}
        {"n":{"x":1}} => at n.x, the schema has no such field
        {"d":"1.234"} => at d, "1.234" is not a decimal with at most 2 places"#;
    assert_round_trips(Avro, avro, cases);
    let case = r#"{"bytes":"/w=="} => {"bytes":"/w=="}"#;
    assert_round_trips(Avro, r#"["null","string","bytes"]"#, case);
    let case = "2147483648 => 2147483648 is not of the type int";
    assert_round_trips(Avro, r#""int""#, case);

    let proto = "message M { required uint64 big_n = 1; repeated M m = 2; }";
    let cases = r#"
        {"big_n":18446744073709551615} => {"big_n":18446744073709551615,"m":[]}
        {"big_n":1,"m":[{}]} => the required field M.big_n is missing"#;
    assert_round_trips(Protobuf, proto, cases);

    let open = r##"{"properties":{"a":{"$ref":"#/$defs/n"}},"$defs":{"n":{"type":"integer","maximum":5}}}"##;
    let cases = r#"
        {"z": 1.10,\n"a": 5} => {"z": 1.10, "a": 5}
        {"a":6} => at a, 6 violates "maximum""#;
    assert_round_trips(Json, open, cases);
}

#[test]
fn a_schema_beyond_a_limit_is_refused_with_the_reason() {
    let nested = |open: &str, close: &str| open.repeat(20_000) + &close.repeat(20_000);
    assert_invalid(Avro, &" ".repeat(2 << 20), "more than 1048576 bytes");
    assert_invalid(Avro, &nested("[", "]"), "recursion limit");
    assert_invalid(Avro, &format!("[{}0]", "0,".repeat(99_999)), "too many");
    assert_invalid(Json, &format!("[{}0]", "{},".repeat(20_000)), "too many");
    let remote = r#"{"$ref":"http://example.com/a"}"#;
    assert_invalid(Json, remote, "neither in the schema nor");

    let option = "import 'google/protobuf/descriptor.proto'; message O { optional O o = 1; }
        extend google.protobuf.FileOptions { optional O o = 5000; } option (o)";
    let deep_value = format!("{option} = {{{}}};", nested("o /* } */ {", "}"));
    let deep_name = format!("{option}{} = {{}};", ".o".repeat(20_000));
    for text in [nested("message M {", "}"), deep_value, deep_name] {
        assert_invalid(Protobuf, &text, "nested deeper");
    }
    let long_names = format!("package {};", "a".repeat(100_000)) + &"message M {}".repeat(100);
    assert_invalid(Protobuf, &long_names, "too many declarations");
    let many_fields = format!("message M {{{}}}", "X f = 1;".repeat(50_000));
    assert_invalid(Protobuf, &many_fields, "too many declarations");
    let unknown_type = "syntax = 'proto3';\nmessage M { X f = 1; }";
    assert_invalid(Protobuf, unknown_type, "schema:2:13");
    assert_invalid(Protobuf, "import 'Cargo.toml';", "not found");
    let edition = "edition = \"2023\";";
    assert_invalid(Protobuf, edition, "editions are not supported");

    let cyclic = r#"{"schemaType":"JSON","schema":"{}","references":[{"name":"n","subject":"s","version":1}]}"#;
    let cyclic = Arc::new(serde_json::from_str::<Definition>(cyclic).unwrap());
    assert!(Schema::parse(&cyclic, &mut |_| Ok(Arc::clone(&cyclic))).is_err());
}

#[test]
fn a_record_or_a_comparison_beyond_a_limit_is_refused_with_the_reason() {
    let nulls = r#"{"type":"array","items":"null"}"#;
    let huge_count = b"\xfe\xff\xff\xff\xff\xff\xff\x7f\0";
    assert_not_decoded(Avro, nulls, huge_count, "JSON would have");
    let list = r#"{"type":"record","name":"R","fields":[{"name":"n","type":["null","R"]}]}"#;
    assert_not_decoded(Avro, list, &[2; 100_000], "nested deeper");
    let huge_len = b"\xfe\xff\xff\xff\x7f";
    assert_not_decoded(Avro, r#""string""#, huge_len, "ends too early");
    assert_not_decoded(Avro, r#""int""#, &[0, 0], "1 bytes are left over");

    let tree = "message M { repeated M m = 1; }";
    let deep = (0..100).fold(Vec::new(), |inner: Vec<u8>, _| {
        let head = vec![0x0a, inner.len() as u8 | 0x80, (inner.len() >> 7) as u8];
        [head, inner].concat()
    });
    assert_not_decoded(Protobuf, tree, &[vec![0], deep].concat(), "nested deeper");
    let wide = [vec![0], [0x0a, 0].repeat(100_000)].concat();
    assert_not_decoded(Protobuf, tree, &wide, "too many values");
    let why = "no message at the indexes [1]";
    assert_not_decoded(Protobuf, "message M {}", &[2, 2], why);

    let schema = |json: serde_json::Value| parse(Json, &json.to_string()).unwrap();
    // The writer has 2^40 cases.
    let cases = json!({"allOf": vec![json!({"anyOf": [{"minimum": 1}, {"minimum": 2}]}); 40]});
    let bounded = schema(json!({"maximum": 5}));
    assert!(bounded.can_read(&schema(cases)).is_err());
    let chain = json!({"$ref": "#/0", "0": {"items": {"$ref": "#"}, "not": {"$ref": "#/0"}}});
    let one = schema(json!({"enum": [1]}));
    assert!(schema(chain).can_read(&one).is_err());
}

#[test]
fn a_group_in_a_oneof_is_part_of_the_fingerprint() {
    let fingerprint = |number: u32| {
        let text = format!(
            "message M {{ message A {{}} oneof o {{ int32 a = 1; group G = {number} {{}} }} }}"
        );
        let schema = parse(Protobuf, &text).unwrap();
        let descriptor = parse(Protobuf, &schema.serialized("f").unwrap()).unwrap();
        assert_eq!(descriptor.fingerprint(), schema.fingerprint());
        schema.fingerprint()
    };
    assert_ne!(fingerprint(2), fingerprint(3));
}

#[test]
fn a_descriptor_is_the_schema_of_its_text_with_every_import() {
    let files = "calendar_period color date datetime dayofweek decimal expr fraction interval latlng localized_text money \
        month phone_number postal_address quaternion timeofday";
    let files = files.split(' ').map(|name| format!("google/type/{name}"));
    let files = files
        .chain(["meta", "type/variant", "types/decimal"].map(|name| format!("confluent/{name}")));
    let text = String::from_iter(files.map(|file| format!("import '{file}.proto';")))
        + r#"message M { message A {} map<string, A> a = 1; message B {} optional group G = 2 { optional bytes b = 1 [default = "\xff"]; }
        oneof o { string s = 3 [json_name = "S", default = "\"\n", (confluent.field_meta) = { params { key: "k" value: "v" } params { key: "l" } }]; }
        extensions 10 to max; reserved 4 to 6; reserved "r"; enum E { option allow_alias = true; X = -1; Y = -1 [deprecated = true]; } }
        extend M { repeated float f = 10 [packed = true]; } service S { rpc R (stream M) returns (M.B); }"#;
    let schema = parse(Protobuf, &text).unwrap();
    let again = parse(Protobuf, &schema.serialized("m.proto").unwrap()).unwrap();
    assert_eq!(again.fingerprint(), schema.fingerprint());
    let indexes = again.protobuf().unwrap().indexes_of(Some("M.B"));
    assert_eq!(indexes, Ok(vec![0, 2]));
}

#[test]
fn a_sparkplug_metric_has_the_name_and_the_sign_of_its_last_birth() {
    /// A birth with the metric `name`, which has the alias 7 and the type Int16.
    fn birth(name: u8) -> Vec<u8> {
        vec![0x12, 7, 0x0a, 1, name, 0x10, 7, 0x20, 2]
    }
    struct Stored;
    impl Lookup for Stored {
        fn get(&mut self, path: &str) -> Result<Vec<u8>, LookupError> {
            if path.starts_with("/usable") {
                return Ok(b"true".to_vec());
            }
            Err(LookupError::Unusable("it is gone".to_owned()))
        }

        fn last_message(
            &mut self,
            name: &str,
            _: i64,
        ) -> Result<Option<(i64, Vec<u8>)>, LookupError> {
            Ok((name == "spBv1.0/g/DBIRTH/n/d").then(|| (0, birth(b'a'))))
        }
    }
    let mut decoder = Decoder::new(None);
    let mut assert_decoded = |name: &str, value: &[u8], expected: &str| {
        let message = Message {
            name: name.as_bytes(),
            time_ms: 1,
            has_guid: false,
            value,
        };
        let decoded = decoder.value(&mut Stored, message).unwrap();
        let decoded = format!("{decoded:?}").replace('\\', "");
        assert!(decoded.contains(expected), "{decoded}");
    };
    let data = b"\x12\x06\x10\x07\x50\xfc\xff\x03";
    let whole = r#"{"alias":7,"datatype":"Int16","name":"a","value":-4}"#;
    assert_decoded("spBv1.0/g/DDATA/n/d", data, whole);
    assert_decoded("spBv1.0/g/DBIRTH/n/d", &birth(b'b'), r#""name":"b""#);
    assert_decoded("spBv1.0/g/DDATA/n/d", data, r#""name":"b","value":-4"#);
    let without_birth = r#"{"alias":7,"int_value":65532}"#;
    assert_decoded("spBv1.0/g/DDATA/n/other", data, without_birth);
    assert_decoded("spBv1.0/g/NDATA/n", b"{}", "it is not Sparkplug B");
    assert_decoded("spBv1.0/STATE/host", data, "Plain");
    let why = "schema 9 is not available: it is gone";
    assert_decoded("other", b"\0\0\0\0\x09", why);
}
