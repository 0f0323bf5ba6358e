// Confluent's JavaScript serializers, as a program of schemas/__main__.py.
const fs = require("node:fs");
const protobuf = require("@bufbuild/protobuf");
const { FileDescriptorSetSchema } = require("@bufbuild/protobuf/wkt");
const sr = require("@confluentinc/schemaregistry");

const [url, folder] = process.argv.slice(2);
const client = new sr.SchemaRegistryClient({ baseURLs: [url] });
const descriptors = protobuf.fromBinary(FileDescriptorSetSchema, fs.readFileSync(`${folder}/order.pb`));
const Order = protobuf.createFileRegistry(descriptors).getMessage("shop.Order");
const NAMES = { AVRO: "Avro", PROTOBUF: "Protobuf", JSON: "Json" };

async function write(job) {
  const config = job.inHeader ? { schemaIdSerializer: sr.HeaderSchemaIdSerializer } : {};
  let value = job.value;
  if (job.format === "PROTOBUF") {
    Object.assign(config, { autoRegisterSchemas: true, registry: protobuf.createMutableRegistry(Order) });
    value = protobuf.fromJson(Order, value);
  } else {
    await client.register(`${job.topic}-value`, job.schema, false);
    config.useLatestVersion = true;
  }
  const headers = {};
  const serializer = new sr[`${NAMES[job.format]}Serializer`](client, sr.SerdeType.VALUE, config);
  const data = await serializer.serialize(job.topic, value, headers);
  return { data: data.toString("base64"), header: headers.__value_schema_id?.toString("base64") ?? null };
}

async function read(job) {
  const headers = job.header ? { __value_schema_id: Buffer.from(job.header, "base64") } : {};
  const deserializer = new sr[`${NAMES[job.format]}Deserializer`](client, sr.SerdeType.VALUE, {});
  const value = await deserializer.deserialize(job.topic, Buffer.from(job.data, "base64"), headers);
  return job.format === "PROTOBUF" ? protobuf.toJson(Order, value) : value;
}

(async () => {
  const results = [];
  for (const job of JSON.parse(fs.readFileSync(0, "utf8"))) results.push(await (job.data ? read : write)(job));
  console.log(JSON.stringify(results));
})();
