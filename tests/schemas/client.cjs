// Reads a job of test_clients.py, and prints its document as a record, and its records as documents.
const { readFileSync } = require("node:fs");

const job = JSON.parse(readFileSync(0, "utf8"));

async function confluent() {
  const sr = require("@confluentinc/schemaregistry");
  const client = new sr.SchemaRegistryClient({ baseURLs: [job.url] });
  const kind = { AVRO: "Avro", JSON: "Json", PROTOBUF: "Protobuf" }[job.schema.schemaType];
  let options = { useLatestVersion: true }, value = job.document, toDocument = (read) => read;
  if (kind === "Protobuf") {
    const buf = require("@bufbuild/protobuf");
    const { FileDescriptorSetSchema } = require("@bufbuild/protobuf/wkt");
    const registry = buf.createFileRegistry(buf.fromBinary(FileDescriptorSetSchema, Buffer.from(job.descriptors, "base64")));
    options = { autoRegisterSchemas: true, registry };
    value = buf.fromJson(registry.getMessage(job.message), value);
    toDocument = (read) => buf.toJson(registry.getMessage(read.$typeName), read);
  } else {
    await client.register(`${job.topic}-value`, job.schema);
  }
  const serializer = new sr[`${kind}Serializer`](client, sr.SerdeType.VALUE, options);
  const deserializer = new sr[`${kind}Deserializer`](client, sr.SerdeType.VALUE, {});
  return [await serializer.serialize(job.topic, value), async (record) => toDocument(await deserializer.deserialize(job.topic, record))];
}

async function kafkajs() {
  const { SchemaRegistry } = require("@kafkajs/confluent-schema-registry");
  const [writer, reader] = [0, 1].map(() => new SchemaRegistry({ host: job.url }));
  const { id } = await writer.register({ ...job.schema, type: job.schema.schemaType }, { subject: `${job.topic}-value` });
  return [await writer.encode(id, job.document), (record) => reader.decode(record)];
}

({ confluent, kafkajs })[process.argv[2]]().then(async ([record, read]) => {
  const documents = await Promise.all(job.records.map((one) => read(Buffer.from(one, "base64"))));
  console.log(JSON.stringify({ record: record.toString("base64"), documents }));
});
