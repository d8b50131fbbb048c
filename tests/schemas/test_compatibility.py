"""The verdicts on generated pairs of schemas, against Apache Avro, Google's Protobuf and jsonschema."""

import itertools
import json
import random

import avro.schema
import jsonschema
from avro.compatibility import ReaderWriterCompatibilityChecker, SchemaCompatibilityType

from .tools import protoc, start

PAIRS = 400


def is_compatible(node, subject, kind, writer, reader):
    node.register(subject, {"schemaType": kind, "schema": writer})
    return node.ok(f"/compatibility/subjects/{subject}/versions/latest", {"schemaType": kind, "schema": reader})["is_compatible"]


def judge(node, kind, generate):
    """Returns the seed, the writer, the reader and the verdict of each pair. `generate` gets a function that picks an option for a place."""
    def schema(seed, change_rate):
        def pick(place, *options):
            is_changed = random.Random(f"changes {seed} {place}").random() < change_rate
            return random.Random(f"{seed} {place} {is_changed}").choice(options)
        return made if isinstance(made := generate(pick), str) else json.dumps(made)

    different = ((seed, *pair) for seed in itertools.count() if len(set(pair := (schema(seed, 0), schema(seed, 0.15)))) == 2)
    results = [(seed, *pair, is_compatible(node, seed, kind, *pair)) for seed, *pair in itertools.islice(different, PAIRS)]
    assert PAIRS / 5 < sum(verdict for *_, verdict in results) < PAIRS * 4 / 5, "both verdicts must be frequent"
    return results


def avro_type(pick, place="R", kinds=("record",)):
    """A name is that of the place, so that it is unique."""
    def inner(step, *more):
        return avro_type(pick, place + step, ("simple", "simple", "enum", "fixed", *(("record", "array", "map", *more) if len(place) < 3 else ())))

    def named(name):
        return pick(f"{name} name", *[{"name": name}] * 4, {"name": f"{name}_"}, {"name": f"{name}_", "aliases": [name]})

    match pick(place, *kinds):
        case "record":
            optional = {"type": pick(f"{place} link", ["null", "long"], ["null", "int", "string"]), "default": None}
            fields = [named(name) | pick(f"{place}{name} default", {"type": inner(name, "union")}, optional)
                      for name in pick(f"{place} fields", "a", "ab", "ba", "abc")]
            # A last field may use the record itself, or the first field's type, by name.
            record, first = {"type": "record", **named(place)}, fields[0]["type"]
            used = first["name"] if isinstance(first, dict) and "name" in first else record["name"]
            return record | {"fields": fields + pick(f"{place} last", [], [{"name": "last", "type": ["null", used]}])}
        case "enum":
            return {"type": "enum", **named(place), "symbols": [*pick(f"{place} symbols", "A", "AB", "CBA")],
                    **pick(f"{place} fallback", {}, {"default": "A"})}
        case "fixed":
            return {"type": "fixed", **named(place), "size": pick(f"{place} size", 1, 2)}
        case "array":
            return {"type": "array", "items": inner("i", "union")}
        case "map":
            return {"type": "map", "values": inner("v", "union")}
        case "union":
            return [*pick(f"{place} branches", [], ["null"], ["null", "boolean"]), inner("u")]
    return pick(f"{place} simple", "int", "long", "float", "double", "string", "bytes")


def test_avro_verdicts_are_those_of_apache_avro(launcher):
    def apache(*pair):
        writer, reader = map(avro.schema.parse, pair)
        return ReaderWriterCompatibilityChecker().get_compatibility(reader, writer).compatibility is SchemaCompatibilityType.compatible

    (node,) = start(launcher)
    for seed, writer, reader, verdict in judge(node, "AVRO", avro_type):
        assert verdict == apache(writer, reader), f"{seed}: {reader} reads {writer}: {verdict}"
    # The one intended difference: Apache's check ignores logical types, but another scale changes every value.
    decimals = [json.dumps({"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": scale}) for scale in (2, 3)]
    assert apache(*decimals) and not is_compatible(node, "decimal", "AVRO", *decimals)


def protobuf_file(pick):
    def message(name, *types):
        fields = {"optional": "", "required": "", "repeated": "", "x": "", "y": "", None: ""}
        for number in 1, 2, 3:
            place = f"{name}{number}"
            label = pick(f"{place} label", *fields, "optional", "x")
            family = pick(f"{place} family", ("int32", "uint64", "bool", "Kind"), ("sint32", "sint64"), ("fixed32", "sfixed32", "float"),
                          ("fixed64", "double"), ("string", "bytes"), types)
            fields[label] += f"{'' if label in ('x', 'y') else label} {pick(place, *family)} {pick(f'{place} name', 'a', 'b')}{number} = {number}; "
        oneofs = "".join(f"oneof {label} {{ {fields[label]}}} " for label in "xy" if fields[label])
        return f"message {name} {{ {fields['optional']}{fields['required']}{fields['repeated']}{oneofs}}}"
    return f'syntax = "proto2"; enum Kind {{ ZERO = 0; ONE = 1; }} {message("Outer", "Inner")} {message("Inner", "string")}'


def fill(message, chance):
    """Every numeric type can hold 1, and the bytes are UTF-8: the rules do not cover the range of a value."""
    for field in chance.sample([*message.DESCRIPTOR.fields], len(message.DESCRIPTOR.fields)):
        target, value = getattr(message, field.name), {field.TYPE_STRING: "text", field.TYPE_BYTES: b"text"}.get(field.type, 1)
        for _ in range(chance.randint(field.is_required, 2)):
            if field.message_type:
                fill(target.add() if field.is_repeated else target, chance).SetInParent()
            elif field.is_repeated:
                target.append(value)
            else:
                setattr(message, field.name, value)
    return message


def assert_read(written, read):
    """Each written field that the reader declares has its value."""
    def comparable(field, value):
        value = value[-1] if field.is_repeated else value
        return value.encode() if isinstance(value, str) else value

    assert read.IsInitialized()
    got = {field.number: comparable(field, value) for field, value in read.ListFields()}
    for field, value in written.ListFields():
        if field.number in read.DESCRIPTOR.fields_by_number:
            # A singular field merges the items of a repeated one.
            if not field.message_type:
                assert got.get(field.number) == comparable(field, value), f"{field.name} of {written}"
            elif field.is_repeated == read.DESCRIPTOR.fields_by_number[field.number].is_repeated:
                assert_read(comparable(field, value), got[field.number])


def test_a_compatible_protobuf_reader_gets_the_values_of_the_writer(launcher):
    def outer(text):
        (launcher.directory / "pair.proto").write_text(text)
        return protoc(launcher.directory / "pair.proto")[1]["Outer"]

    for seed, writer, reader, verdict in judge(*start(launcher), "PROTOBUF", protobuf_file):
        if verdict:
            print(f"{seed}: {reader} reads {writer}")
            written, read, chance = outer(writer), outer(reader), random.Random(seed)
            for message in (fill(written(), chance) for _ in range(20)):
                assert_read(message, read.FromString(message.SerializeToString()))


def json_schema(pick, place="#"):
    def some(**keywords):
        return {key: value for key, options in keywords.items() if (value := pick(f"{place} {key}", None, *options)) is not None}

    def inner(step):
        return json_schema(pick, place + step)

    match kind := pick(place, *(["object", "object", "array", "combined"] if len(place) < 3 else []),
                       *(["number", "integer", "string", "enum", "any"] if place != "#" else [])):
        case "object":
            return {"type": kind, "properties": {name: inner(name) for name in pick(f"{place} names", "a", "b", "ab")},
                    **some(required=[None, ["a"], ["a", "b"]], additionalProperties=[False, False, inner("x")], maxProperties=[None, 1, 2])}
        case "array":
            return {"type": kind, "items": inner("i"), **some(minItems=[0, 1], maxItems=[1, 2], uniqueItems=[True, False])}
        case "combined":
            return {pick(f"{place} how", "anyOf", "oneOf", "allOf"): [inner("l"), inner("r")]}
        case "number" | "integer":
            return {"type": kind, **some(minimum=[0, 1], exclusiveMaximum=[2, 2.5], multipleOf=[None, 2, 0.5])}
        case "string":
            return {"type": pick(f"{place} null", kind, [kind, "null"]), **some(minLength=[1], maxLength=[1, 2], pattern=[None, "^a"])}
        case "enum":
            return {"enum": pick(f"{place} values", [1], [1, "a"], [1, "a", None], [2.5, True])}
    return pick(f"{place} any", {}, {"not": {"type": "string"}}, *([{"$ref": "#"}] if place[1] not in "lr" else []))


def json_document(chance, depth=2):
    match chance.randrange(4) if depth else None:
        case 0:
            return [json_document(chance, depth - 1) for _ in range(chance.randrange(4))]
        case 1 | 2:
            return {key: json_document(chance, chance.randrange(depth)) for key in chance.sample("abc", chance.randrange(4))}
    return chance.choice([None, True, -1, 0, 1, 1.5, 2, 2.5, 4, "", "a", "b", "ab", "abc"])


def test_a_compatible_json_reader_accepts_the_documents_of_the_writer(launcher):
    documents, checked = [json_document(random.Random(seed)) for seed in range(800)], 0
    for seed, writer, reader, verdict in judge(*start(launcher), "JSON", json_schema):
        written, read = (jsonschema.Draft7Validator(json.loads(text)) for text in (writer, reader))
        for document in filter(written.is_valid, documents if verdict else []):
            assert read.is_valid(document), f"{seed}: {reader} reads {writer}, but not {document}"
            checked += 1
    assert checked > 10 * PAIRS
