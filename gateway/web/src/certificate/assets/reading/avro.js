// Writes out a record in Avro's binary encoding (specification 1.12) like JSON.
//
// Fields and the entries of maps keep their order. A union is shown as its value. A logical type whose value is out of range is shown as
// its underlying type.

import { Reader, decodeText, demand } from "../wire.js";
import { dateText, decimalText, floatText, readLong, readSize, timeText, timestampText, uuidText } from "./numbers.js";
import { DEPTH_MAX, Values } from "./values.js";

/** @import { Bytes } from "../wire.js" */
/** @import { AvroType, Logical } from "./avro-schema.js" */

/**
 * Throws `Invalid` unless the bytes are exactly one value of the schema.
 * @param {AvroType} schema
 * @param {Bytes} bytes
 */
export function decodeAvro(schema, bytes) {
  const decoder = new AvroDecoder(bytes);
  decoder.value(schema, 0);
  decoder.data.finish();
  return decoder.values.json;
}

class AvroDecoder {
  /** @param {Bytes} bytes */
  constructor(bytes) {
    this.data = new Reader(bytes);
    this.values = new Values(bytes);
  }

  /** @type {(type: AvroType | null | undefined, depth: number) => void} */
  value(type, depth) {
    demand(type && depth <= DEPTH_MAX, "a value has no type, or is nested too deeply");
    const { data, values } = this;
    switch (type.kind) {
      case "null":
        return values.word("null");
      case "boolean":
        return values.word(String(data.bool()));
      case "integer":
        return this.#integer(type.logical);
      case "float":
      case "double":
        return values.word(floatText(data.take(type.kind === "float" ? 4 : 8)));
      case "string":
        return values.string(this.#string());
      case "bytes":
        return this.#bytes(data.take(type.size ?? readSize(data)), type.logical);
      case "enum": {
        const symbol = type.symbols.at(readSize(data));
        demand(symbol !== undefined, "an enum has no such symbol");
        return values.string(symbol);
      }
      case "union":
        return this.value(type.branches.at(readSize(data)), depth + 1);
      case "array":
      case "map":
        return this.#collection(type.kind === "map", type.items, depth);
      case "record":
        values.word("{");
        for (const [name, field] of type.fields) {
          values.member(name);
          this.value(field, depth + 1);
        }
        return values.word("}");
      case "named":
        return this.value(type.definition, depth);
    }
  }

  /** @param {Logical | null} logical */
  #integer(logical) {
    const value = readLong(this.data);
    let time = null;
    if (logical?.name === "date") time = dateText(value);
    if (logical?.name === "time") time = timeText(value, logical.digits);
    if (logical?.name.endsWith("timestamp")) time = timestampText(value, logical.digits);
    if (time === null) this.values.word(String(value));
    else this.values.string(logical?.name === "timestamp" ? `${time}Z` : time);
  }

  /** @type {(bytes: Bytes, logical: Logical | null) => void} */
  #bytes(bytes, logical) {
    const number = logical?.name === "decimal" ? decimalText(bytes, logical.digits) : null;
    if (number !== null) this.values.word(number);
    else if (logical?.name === "uuid" && bytes.length === 16) this.values.string(uuidText(bytes));
    else this.values.bytes(bytes);
  }

  /**
   * Items come in blocks. A negative count is followed by the block's size, which is not needed.
   * @type {(isMap: boolean, items: AvroType, depth: number) => void}
   */
  #collection(isMap, items, depth) {
    this.values.word(isMap ? "{" : "[");
    for (let count; (count = Number(readLong(this.data))) !== 0; ) {
      if (count < 0) readSize(this.data);
      for (let index = 0; index < Math.abs(count); index++) {
        if (isMap) this.values.member(this.#string());
        else this.values.item();
        this.value(items, depth + 1);
      }
    }
    this.values.word(isMap ? "}" : "]");
  }

  #string() {
    const text = decodeText(this.data.take(readSize(this.data)));
    demand(text !== null, "a string is not UTF-8");
    return text;
  }
}
