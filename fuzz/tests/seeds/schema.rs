//! Seeds of the target `schema`.

use highwater_schema::{Definition, Format, Schema};

use super::Seeds;

const AVRO: &str = r#"{"type":"record","name":"a.R","aliases":["Q"],"fields":[{"name":"n","type":["null","R","float"],"default":null},
{"name":"m","type":{"type":"map","values":{"type":"array","items":{"type":"enum","name":"E","symbols":["X"],"default":"X"}}}},
{"name":"d","type":{"type":"fixed","name":"F","size":2,"logicalType":"decimal","precision":4,"scale":1}}]}"#;

const PROTOBUF: &str = r#"syntax = "proto2"; package p; import "google/protobuf/any.proto"; import "google/protobuf/struct.proto";
import "google/protobuf/timestamp.proto"; import "confluent/meta.proto";
message M { map<string, M> m = 1; oneof o { google.protobuf.Any a = 2; sint64 n = 3 [(confluent.field_meta) = { doc: "d" }]; }
optional group G = 4 { repeated E e = 1 [packed = true]; } enum E { X = 0; } optional google.protobuf.Value v = 5;
optional google.protobuf.Timestamp t = 6; optional float f = 7 [default = inf]; extensions 9 to max; } extend M { optional bytes b = 9; }"#;

const JSON: &str = r##"{"$schema":"2020-12","$id":"a/b","type":["object","array"],"required":["a"],"additionalProperties":false,
"properties":{"a":{"oneOf":[{"const":1},{"$ref":"#/$defs/s"}]},"n":{"multipleOf":0.5,"exclusiveMinimum":0}},"patternProperties":{"^x":{"$ref":"#"}},
"prefixItems":[{"enum":[null]}],"uniqueItems":true,"anyOf":[{"not":{"type":"array","minItems":3}}],"$defs":{"s":{"type":"string","pattern":"a+","maxLength":3}}}"##;

pub(super) fn add(seeds: &mut Seeds) {
    let other = |text: &str| text.replace("float", "double").replace(":3", ":2");
    seeds.add_parts(
        "avro",
        &[
            AVRO,
            "\0\x02\x02k\x02\0\0\0ab",
            r#"{"n":1.5,"m":{"k":["X"]},"d":"-1.5"}"#,
            &other(AVRO),
        ],
    );
    seeds.add_parts(
        "json-schema",
        &[
            JSON,
            "[1]",
            r#"{"a":"aa","n":1.5,"x":[null,2]}"#,
            &other(JSON),
        ],
    );
    let definition = Definition {
        format: Format::Protobuf,
        references: Vec::new(),
        text: PROTOBUF.to_owned(),
    };
    let descriptor = Schema::parse(&definition, &mut |_| unreachable!())
        .unwrap()
        .serialized("f")
        .unwrap();
    let document = r#"{"m":{"k":{"n":1}},"a":{"@type":"type.googleapis.com/p.M","g":{"e":["X"]}},"v":[{"x":1}],"t":"2027-01-01T00:00:00Z"}"#;
    let record = "\0\x12\x1d\x0a\x17type.googleapis.com/p.M\x12\x02\x18\x01\x32\x02\x08\x01";
    for text in [PROTOBUF, &descriptor] {
        seeds.add_parts("protobuf", &[text, record, document, &other(PROTOBUF)]);
    }
    seeds.add(
        "sparkplug",
        b"\x12\x14\x0a\x01a\x10\x07\x20\x10\x8a\x01\x0a\x18\x02\x22\x06\x0a\x04\x08\xfc\xff\x03",
    );
}
