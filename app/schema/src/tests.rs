//! Records, limits and Sparkplug. `tests/schemas` compares the compatibility checks with other libraries.

use std::sync::Arc;

use serde_json::json;

use crate::Format::{Avro, Json, Protobuf};
use crate::*;

fn parse(format: Format, text: &str) -> Result<Schema, String> {
    let definition = Definition {
        format,
        references: Vec::new(),
        text: text.to_owned(),
    };
    Schema::parse(&definition, &mut |_| unreachable!()).map_err(|error| error.to_string())
}

fn round_trip(schema: &Schema, json: &str) -> Result<String, String> {
    let mut record = Vec::new();
    schema.encode(json.as_bytes(), &[0], &mut record)?;
    schema.decode(&record)
}

#[test]
fn a_document_round_trips_or_is_rejected_with_its_place() {
    let avro = r#"{"type":"record","name":"R","fields":[{"name":"n","type":["null","float","double","R"],"default":null},
        {"name":"d","type":{"type":"bytes","logicalType":"decimal","precision":9,"scale":2},"default":"\u00ff"}]}"#;
    let proto = "message M { required uint64 big_n = 1; repeated M m = 2; }";
    let open = r##"{"properties":{"a":{"$ref":"#/$defs/n"}},"$defs":{"n":{"type":"integer","maximum":5}}}"##;
    for (format, text, document, expected) in [
        (
            Avro,
            avro,
            r#"{"n":0.1234567891}"#,
            r#"{"n":0.1234567891,"d":"-0.01"}"#,
        ),
        (
            Avro,
            avro,
            r#"{"n":{"R":{"n":"NaN"}},"d":1.28}"#,
            r#"{"n":{"n":"NaN","d":"-0.01"},"d":"1.28"}"#,
        ),
        (
            Avro,
            avro,
            r#"{"n":{"x":1}}"#,
            "at n.x, the schema has no such field",
        ),
        (
            Avro,
            avro,
            r#"{"d":"1.234"}"#,
            r#"at d, "1.234" is not a decimal with at most 2 places"#,
        ),
        (
            Avro,
            r#"["null","string","bytes"]"#,
            r#"{"bytes":"/w=="}"#,
            r#"{"bytes":"/w=="}"#,
        ),
        (
            Avro,
            r#""int""#,
            "2147483648",
            "2147483648 is not of the type int",
        ),
        (
            Protobuf,
            proto,
            r#"{"big_n":18446744073709551615}"#,
            r#"{"big_n":18446744073709551615,"m":[]}"#,
        ),
        (
            Protobuf,
            proto,
            r#"{"big_n":1,"m":[{}]}"#,
            "the required field M.big_n is missing",
        ),
        (
            Json,
            open,
            "{\"z\": 1.10,\n\"a\": 5}",
            r#"{"z": 1.10, "a": 5}"#,
        ),
        (Json, open, r#"{"a":6}"#, r#"at a, 6 violates "maximum""#),
    ] {
        let outcome = round_trip(&parse(format, text).unwrap(), document);
        assert_eq!(outcome.unwrap_or_else(|why| why), expected);
    }
}

#[test]
fn a_schema_beyond_a_limit_is_refused_with_the_reason() {
    let nested = |open: &str, close: &str| open.repeat(20_000) + &close.repeat(20_000);
    let option = "import 'google/protobuf/descriptor.proto'; message O { optional O o = 1; }
        extend google.protobuf.FileOptions { optional O o = 5000; } option (o)";
    for (format, text, why) in [
        (Avro, " ".repeat(2 << 20), "more than 1048576 bytes"),
        (Avro, nested("[", "]"), "recursion limit"),
        (Avro, format!("[{}0]", "0,".repeat(99_999)), "too many"),
        (Json, format!("[{}0]", "{},".repeat(20_000)), "too many"),
        (
            Json,
            r#"{"$ref":"http://example.com/a"}"#.to_owned(),
            "neither in the schema nor",
        ),
        (Protobuf, nested("message M {", "}"), "nested deeper"),
        (
            Protobuf,
            format!("{option} = {{{}}};", nested("o /* } */ {", "}")),
            "nested deeper",
        ),
        (
            Protobuf,
            format!("{option}{} = {{}};", ".o".repeat(20_000)),
            "nested deeper",
        ),
        (
            Protobuf,
            format!(
                "package {};{}",
                "a".repeat(100_000),
                "message M {}".repeat(100)
            ),
            "too many declarations",
        ),
        (
            Protobuf,
            format!("message M {{{}}}", "X f = 1;".repeat(50_000)),
            "too many declarations",
        ),
        (
            Protobuf,
            "syntax = 'proto3';\nmessage M { X f = 1; }".to_owned(),
            "schema:2:13",
        ),
        (Protobuf, "import 'Cargo.toml';".to_owned(), "not found"),
        (
            Protobuf,
            "edition = \"2023\";".to_owned(),
            "editions are not supported",
        ),
    ] {
        let error = parse(format, &text).err().unwrap();
        assert!(error.contains(why), "{error}");
    }
    let references = vec![Reference {
        name: "n".to_owned(),
        subject: "s".to_owned(),
        version: 1,
    }];
    let cyclic = Arc::new(Definition {
        format: Json,
        references,
        text: "{}".to_owned(),
    });
    assert!(Schema::parse(&cyclic, &mut |_| Ok(Arc::clone(&cyclic))).is_err());
}

#[test]
fn a_record_or_a_comparison_beyond_a_limit_is_refused_with_the_reason() {
    let list = r#"{"type":"record","name":"R","fields":[{"name":"n","type":["null","R"]}]}"#;
    let deep = (0..100).fold(Vec::new(), |inner: Vec<u8>, _| {
        [
            &[0x0a, inner.len() as u8 | 0x80, (inner.len() >> 7) as u8],
            &inner[..],
        ]
        .concat()
    });
    for (format, text, record, why) in [
        (
            Avro,
            r#"{"type":"array","items":"null"}"#,
            b"\xfe\xff\xff\xff\xff\xff\xff\x7f\0".to_vec(),
            "JSON would have",
        ),
        (Avro, list, vec![2; 100_000], "nested deeper"),
        (
            Avro,
            r#""string""#,
            b"\xfe\xff\xff\xff\x7f".to_vec(),
            "ends too early",
        ),
        (Avro, r#""int""#, vec![0, 0], "1 bytes are left over"),
        (
            Protobuf,
            "message M { repeated M m = 1; }",
            [&[0], &deep[..]].concat(),
            "nested deeper",
        ),
        (
            Protobuf,
            "message M { repeated M m = 1; }",
            [vec![0], [0x0a, 0].repeat(100_000)].concat(),
            "too many values",
        ),
        (
            Protobuf,
            "message M {}",
            vec![2, 2],
            "no message at the indexes [1]",
        ),
    ] {
        let error = parse(format, text).unwrap().decode(&record).unwrap_err();
        assert!(error.contains(why), "{error}");
    }
    // The writer has 2^40 cases.
    let cases = json!({"allOf": vec![json!({"anyOf": [{"minimum": 1}, {"minimum": 2}]}); 40]});
    let chain = json!({"$ref": "#/0", "0": {"items": {"$ref": "#"}, "not": {"$ref": "#/0"}}});
    for (reader, writer) in [
        (json!({"maximum": 5}), &cases),
        (chain, &json!({"enum": [1]})),
    ] {
        let [reader, writer] =
            [&reader, writer].map(|schema| parse(Json, &schema.to_string()).unwrap());
        assert!(reader.can_read(&writer).is_err());
    }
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
    assert_eq!(
        again.protobuf().unwrap().indexes_of(Some("M.B")),
        Ok(vec![0, 2])
    );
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
    let (mut decoder, data) = (Decoder::new(None), b"\x12\x06\x10\x07\x50\xfc\xff\x03");
    for (name, value, expected) in [
        (
            "spBv1.0/g/DDATA/n/d",
            &data[..],
            r#"{"alias":7,"datatype":"Int16","name":"a","value":-4}"#,
        ),
        ("spBv1.0/g/DBIRTH/n/d", &birth(b'b'), r#""name":"b""#),
        ("spBv1.0/g/DDATA/n/d", data, r#""name":"b","value":-4"#),
        (
            "spBv1.0/g/DDATA/n/other",
            data,
            r#"{"alias":7,"int_value":65532}"#,
        ),
        ("spBv1.0/g/NDATA/n", b"{}", "it is not Sparkplug B"),
        ("spBv1.0/STATE/host", data, "Plain"),
        (
            "other",
            b"\0\0\0\0\x09",
            "schema 9 is not available: it is gone",
        ),
    ] {
        let message = Message {
            name: name.as_bytes(),
            time_ms: 1,
            has_guid: false,
            value,
        };
        let decoded =
            format!("{:?}", decoder.value(&mut Stored, message).unwrap()).replace('\\', "");
        assert!(decoded.contains(expected), "{decoded}");
    }
}
