// Writes out a Protobuf message like JSON, with its fields' numbers for their names. Fields keep their order and their repetitions.

import { Reader, decodeText, demand, hex } from "../wire.js";
import { floatText, readSize, readVarint } from "./numbers.js";
import { DEPTH_MAX, Values, ifFitting } from "./values.js";

/** @import { Bytes } from "../wire.js" */

const FIELD_NUMBER_MAX = 2n ** 29n - 1n;
/** The longest path to a nested message. */
const PATH_MAX = 32;

/**
 * Skips the path to the message's type, which Confluent's serialisers put after the schema's id: a count and that many positions.
 * @param {Reader} data
 */
export function skipMessagePath(data) {
  const count = readSize(data);
  demand(count <= PATH_MAX, "the path to a message is too long");
  data.list(() => readSize(data), count);
}

/**
 * Throws `Invalid` unless the bytes are a message.
 * @param {Bytes} bytes
 */
export function decodeProtobuf(bytes) {
  const values = new Values(bytes);
  writeMessage(fieldsOf(bytes), values, 0);
  return values.json;
}

/**
 * Groups, which proto3 has dropped, are not read.
 * @param {Bytes} bytes
 */
function fieldsOf(bytes) {
  const data = new Reader(bytes);
  const fields = [];
  while (data.left() > 0) {
    const tag = readVarint(data);
    const number = tag >> 3n;
    const wireType = Number(tag & 7n);
    demand(number >= 1n && number <= FIELD_NUMBER_MAX && [0, 1, 2, 5].includes(wireType), "a field has an impossible tag");
    const value = wireType === 0 ? readVarint(data) : data.take(wireType === 2 ? Number(readVarint(data)) : wireType === 1 ? 8 : 4);
    fields.push({ number, value, isSized: wireType === 2 });
  }
  return fields;
}

/**
 * Fixed sizes are usually floating-point numbers, but may be integers, so both the bits and that number are shown. Bytes are a string if
 * they are UTF-8 without control characters, and otherwise a message if they can be one.
 * @type {(fields: ReturnType<typeof fieldsOf>, values: Values, depth: number) => void}
 */
function writeMessage(fields, values, depth) {
  values.word("{");
  for (const { number, value, isSized } of fields) {
    values.member(String(number));
    if (typeof value === "bigint") {
      values.word(String(BigInt.asIntN(64, value)));
    } else if (!isSized) {
      values.string(`0x${hex(value.slice().reverse())} (${floatText(value)})`);
    } else {
      const text = decodeText(value);
      const isString = text !== null && !/\p{Cc}/u.test(text);
      const inner = !isString && depth < DEPTH_MAX && ifFitting(() => fieldsOf(value));
      if (isString) values.string(text);
      else if (inner) writeMessage(inner, values, depth + 1);
      else values.bytes(value);
    }
  }
  values.word("}");
}
