// Reads as much of an Avro schema as a writer's bytes need. Defaults, aliases and comments do not matter.

import { demand } from "../wire.js";
import { parsedJson } from "./layout.js";
import { utf8Size } from "./text.js";

/**
 * What a number or bytes mean. `digits` is the number of decimal places: of a second, or of a decimal.
 * @typedef {{ name: string, digits: number }} Logical
 */
/**
 * @typedef {{ kind: "null" | "boolean" | "float" | "double" | "string" }
 *   | { kind: "integer", logical: Logical | null }
 *   | { kind: "bytes", size: number | null, logical: Logical | null }
 *   | { kind: "enum", symbols: string[] }
 *   | { kind: "union", branches: AvroType[] }
 *   | { kind: "array" | "map", items: AvroType }
 *   | { kind: "record", fields: [string, AvroType][] }
 *   | Reference} AvroType
 */
/** @typedef {{ kind: "named", definition: AvroType | null }} Reference It is filled in later, so that types can be recursive. */

/** The longest full name. Each use of a name copies its namespace, so a longer one could multiply a schema's size. */
const NAME_BYTES_MAX = 512;
/** How deep a schema's types may be nested. */
const SCHEMA_DEPTH_MAX = 127;

/**
 * Throws `Invalid` unless all texts are schemas. The first definition of a name counts.
 * @param {string[]} texts A schema, and then those that it refers to.
 */
export function parseAvroSchema(texts) {
  const parser = new AvroSchemaParser();
  const [root] = texts.map((text) => parser.parse(parsedJson(text), "", 0));
  for (const { reference, names } of parser.uses) {
    reference.definition = names.map((name) => parser.definitions.get(name)).find(Boolean) ?? null;
    demand(reference.definition, "a name is not defined");
  }
  return root;
}

class AvroSchemaParser {
  /** @type {Map<string, Reference>} */
  definitions = new Map();
  /** @type {{ reference: Reference, names: string[] }[]} Each use of a name, with the names that it may mean. */
  uses = [];

  /** @type {(schema: any, namespace: string, depth: number) => AvroType} */
  parse(schema, namespace, depth) {
    demand(depth <= SCHEMA_DEPTH_MAX, "a schema is nested too deeply");
    const inner = (/** @type {unknown} */ type) => this.parse(type, namespace, depth + 1);
    if (Array.isArray(schema)) return { kind: "union", branches: schema.map(inner) };
    const isObject = schema instanceof Object;
    const kind = isObject ? schema.type : schema;
    if (kind instanceof Object) return inner(kind);
    demand(typeof kind === "string", "a type has no name");
    if (kind === "null" || kind === "boolean" || kind === "float" || kind === "double" || kind === "string") return { kind };
    if (kind === "int" || kind === "long") return { kind: "integer", logical: logicalOf(schema) };
    if (kind === "bytes") return { kind, size: null, logical: logicalOf(schema) };
    if (isObject && (kind === "array" || kind === "map")) return { kind, items: inner(kind === "array" ? schema.items : schema.values) };

    /** @type {Reference} */
    const reference = { kind: "named", definition: null };
    if (!isObject || !["record", "error", "enum", "fixed"].includes(kind)) {
      this.uses.push({ reference, names: [fullName(namespace, kind), kind] });
      return reference;
    }
    const name = fullName(typeof schema.namespace === "string" ? schema.namespace : namespace, schema.name);
    if (!this.definitions.has(name)) this.definitions.set(name, reference);
    reference.definition = this.#define(schema, name.slice(0, Math.max(0, name.lastIndexOf("."))), depth);
    return reference;
  }

  /** @type {(schema: any, namespace: string, depth: number) => AvroType} */
  #define(schema, namespace, depth) {
    const { type, size, symbols, fields } = schema;
    if (type === "fixed") {
      demand(Number.isInteger(size) && size >= 0, "a fixed has no size");
      return { kind: "bytes", size, logical: logicalOf(schema) };
    }
    if (type === "enum") {
      demand(Array.isArray(symbols) && symbols.every((symbol) => typeof symbol === "string"), "an enum has no symbols");
      return { kind: "enum", symbols };
    }
    demand(Array.isArray(fields) && fields.every((field) => typeof field?.name === "string"), "a record has no fields");
    // In JSON, a field's type lies three levels below its record.
    return { kind: "record", fields: fields.map((field) => [field.name, this.parse(field.type, namespace, depth + 3)]) };
  }
}

/** @type {(namespace: string, name: unknown) => string} */
function fullName(namespace, name) {
  demand(typeof name === "string", "a type has no name");
  const full = name.includes(".") || namespace === "" ? name : `${namespace}.${name}`;
  demand(utf8Size(full) <= NAME_BYTES_MAX, "a name is too long");
  return full;
}

/** @type {(schema: any) => Logical | null} */
function logicalOf({ logicalType: name, scale = 0 }) {
  // A scale that is no natural number makes the logical type invalid, and must not be taken for 0.
  if (name === "decimal") return Number.isInteger(scale) && scale >= 0 ? { name, digits: scale } : null;
  if (name === "uuid" || name === "date") return { name, digits: 0 };
  const found = typeof name === "string" && /^(time|timestamp|local-timestamp)-(millis|micros|nanos)$/.exec(name);
  return found ? { name: found[1], digits: 3 + 3 * ["millis", "micros", "nanos"].indexOf(found[2]) } : null;
}
