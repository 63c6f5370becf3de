// Keeps a topic's schemas, and parses each with its references.

import { decodeText, demand } from "../wire.js";
import { parseAvroSchema } from "./avro-schema.js";
import { parsedJson } from "./layout.js";
import { utf8Size } from "./text.js";
import { ifFitting } from "./values.js";

/** @import { Bytes } from "../wire.js" */
/** @import { AvroType } from "./avro-schema.js" */

/** @typedef {{ subject: string, version: number }} Version */
/** @typedef {Version & { id: number, guid: string | null, type: string, text: string, references: Version[] }} StoredSchema */
/** @typedef {{ name: "Avro", schema: AvroType } | { name: "JSON" | "Protobuf" | "unreadable" }} Format */

/** The most text that one schema may have with its references. */
const SCHEMA_BYTES_MAX = 512 << 10;
/** The most text that is parsed for one topic. Many small schemas could each refer to the same large one. */
const PARSED_BYTES_MAX = 8 << 20;

/**
 * Reads the value of a schema topic's record, which is JSON with the field names of Confluent's API. Throws `Invalid` for anything else.
 * @param {Bytes} bytes
 * @returns {StoredSchema}
 */
export function readStoredSchema(bytes) {
  const stored = parsedJson(decodeText(bytes) ?? "");
  const { subject = "", version = 0, id = 0, guid, schemaType, schema = "", serialized } = stored ?? {};
  const references = stored?.references ?? [];
  const isVersion = (/** @type {any} */ it) => typeof it?.subject === "string" && Number.isInteger(it.version);
  const areTexts = [schema, guid ?? "", schemaType ?? "", serialized ?? ""].every((it) => typeof it === "string");
  const areNumbers = Number.isInteger(id) && Array.isArray(references) && [{ subject, version }, ...references].every(isVersion);
  demand(stored instanceof Object && areTexts && areNumbers, "a schema is malformed");
  return { subject, version, id, guid: guid ?? null, type: schemaType ?? "AVRO", text: serialized ?? schema, references };
}

/** If two schemas have the same id or version, the first counts. */
export class Registry {
  /** @type {Map<string, StoredSchema>} By number, by GUID, and by version. */
  #stored = new Map();
  /** @type {Map<StoredSchema, Format>} */
  #formats = new Map();
  #parsedBytes = 0;

  /** @param {StoredSchema[]} schemas */
  constructor(schemas) {
    for (const schema of [...schemas].reverse()) {
      const guid = schema.guid?.toLowerCase().replace(/^(.{8})-?(.{4})-?(.{4})-?(.{4})-?(.{12})$/, "$1-$2-$3-$4-$5");
      for (const name of [`id ${schema.id}`, versionName(schema), ...(guid?.length === 36 ? [`id ${guid}`] : [])]) {
        this.#stored.set(name, schema);
      }
    }
  }

  /**
   * What a schema says about the bytes that name it. Null if it is missing.
   * @param {number | string} id A number or a GUID.
   */
  format(id) {
    const stored = this.#stored.get(`id ${id}`);
    if (!stored) return null;
    const format = this.#formats.get(stored) ?? this.#parse(stored);
    this.#formats.set(stored, format);
    return format;
  }

  /** @type {(stored: StoredSchema) => Format} */
  #parse(stored) {
    if (stored.type === "JSON" || stored.type === "PROTOBUF") return { name: stored.type === "JSON" ? "JSON" : "Protobuf" };
    const schema = stored.type === "AVRO" && ifFitting(() => parseAvroSchema(this.#textsOf(stored)));
    return schema ? { name: "Avro", schema } : { name: "unreadable" };
  }

  /**
   * The texts of a schema and of all that it refers to.
   * @param {StoredSchema} first
   */
  #textsOf(first) {
    demand(this.#parsedBytes++ <= PARSED_BYTES_MAX, "too many schemas were parsed");
    // Iterating over a set also visits what is added meanwhile.
    const needed = new Set([first]);
    for (const { references } of needed) {
      for (const reference of references) {
        const found = this.#stored.get(versionName(reference));
        demand(found, "a reference is missing");
        needed.add(found);
      }
    }
    const texts = Array.from(needed, ({ text }) => text);
    const bytes = texts.reduce((sum, text) => sum + utf8Size(text), 0);
    this.#parsedBytes += Math.min(bytes, SCHEMA_BYTES_MAX);
    demand(bytes <= SCHEMA_BYTES_MAX, "a schema is too large");
    return texts;
  }
}

/** @param {Version} version */
function versionName({ subject, version }) {
  return `version ${version} of ${subject}`;
}
