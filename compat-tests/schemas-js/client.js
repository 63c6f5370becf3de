// Confluent's JavaScript deserialisers, unchanged, behind one registry client.
//
// It takes and gives what ../schemas-python/client.py does, with the same names for the settings, but only deserialises.

import { Buffer } from "node:buffer";
import { readFileSync } from "node:fs";
import { Agent } from "node:https";
import { stdout } from "node:process";
import confluent from "@confluentinc/schemaregistry";

const { AvroDeserializer, JsonDeserializer, ProtobufDeserializer, SchemaRegistryClient, SerdeType } = confluent;
const DESERIALISERS = { avro: AvroDeserializer, json: JsonDeserializer, protobuf: ProtobufDeserializer };

const { registry: settings, tasks } = JSON.parse(readFileSync(0, "utf8"));
const [userInfo, authorities] = [settings["basic.auth.user.info"], settings["ssl.ca.location"]];
const registry = new SchemaRegistryClient({
  baseURLs: [settings.url],
  basicAuthCredentials: userInfo && { credentialsSource: "USER_INFO", userInfo },
  createAxiosDefaults: { proxy: false, httpsAgent: authorities && new Agent({ ca: readFileSync(authorities) }) },
});

const answers = [];
for (const { topic, format, bytes } of tasks) {
  try {
    const deserialiser = new DESERIALISERS[format](registry, SerdeType.VALUE, { validate: true });
    answers.push({ value: await deserialiser.deserialize(topic, Buffer.from(bytes, "base64")) });
  } catch (error) {
    answers.push({ error: `${error.message} (HTTP status code ${error.status})` });
  }
}
// Protobuf's messages have their type's name, and an empty string for a field that is not set.
stdout.write(JSON.stringify(answers, (key, value) => (key === "$typeName" || value === "" ? undefined : value)));
