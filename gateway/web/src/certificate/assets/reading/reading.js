// Chooses how bytes are read. The first of these that fits is taken:
//
// 1. Avro, JSON or Protobuf, if the bytes name a schema that is at hand.
// 2. An integer or a UUID, for a key or header of that size that is not text.
// 3. A format that is known by its beginning and is not understood, such as PDF.
// 4. JSON or Protobuf by field numbers, if the bytes name a schema that is missing.
// 5. Text.

import { Reader, decodeText, demand, hex } from "../wire.js";
import { decodeAvro } from "./avro.js";
import { ediSyntaxOf, isJsonDocument, layOutJson, parsedJson, syntaxOf } from "./layout.js";
import { signedInteger, uuidText } from "./numbers.js";
import { decodeProtobuf, skipMessagePath } from "./protobuf.js";
import { decodeAny, foreignFormat, isPlain, isPlausible, madeVisible, utf8Size } from "./text.js";
import { ifFitting } from "./values.js";

/** @import { Bytes } from "../wire.js" */
/** @import { Format, Registry } from "./registry.js" */
/** @import { Decoded } from "./text.js" */

/**
 * A key, a value or a header's value.
 * @typedef {object} Part
 * @property {Bytes} bytes
 * @property {boolean} mayBeId Whether it is a key or a header. A value of eight bytes is as likely a floating-point number as an integer.
 * @property {Bytes | null} schemaHeader The value of the header that names its schema.
 */
/** @typedef {{ name: string, text: string, isUnderstood: boolean }} Reading `name` says how the bytes were read. */
/** @typedef {{ id: number | string, body: Bytes, headerRest: Bytes | null }} Frame `headerRest` follows an id that is in a header. */

/** Larger texts are shown as they are, because indentation can multiply their size. */
const LAYOUT_BYTES_MAX = 4 << 20;
/** How many bytes are shown of what is not understood. */
const HEX_BYTES_MAX = 256;
/** Registries count their ids up from 1 or 100,001, so bytes that seem to name a higher one are something else. */
const PLAUSIBLE_ID_MAX = 0xff_ffff;

/**
 * Reads the bytes, and lays them out.
 * @param {Part} part
 * @param {Registry} registry
 * @returns {Reading}
 */
export function readPart({ bytes, mayBeId, schemaHeader }, registry) {
  const notUnderstood = (/** @type {string} */ why) => ({ name: `not understood: ${why}`, text: hexLines(bytes), isUnderstood: false });
  const frame = frameOf(bytes, schemaHeader);
  const format = frame && registry.format(frame.id);
  const decoded = frame && format && ifFitting(() => decodeFrame(frame, format));
  if (decoded) return decoded;

  const text = decodeAny(bytes);
  if (mayBeId && !schemaHeader && [2, 4, 8, 16].includes(bytes.length) && !isTextRatherThanId(bytes, text)) {
    if (bytes.length === 16) return { name: "UUID", text: uuidText(bytes), isUnderstood: true };
    return { name: `${8 * bytes.length}-bit integer`, text: String(signedInteger(bytes)), isUnderstood: true };
  }
  const foreign = foreignFormat(bytes);
  if (foreign) return notUnderstood(foreign);
  if (frame && format) return notUnderstood(format.name === "unreadable" ? `schema ${frame.id} cannot be read` : `does not fit schema ${frame.id}`);
  if (frame && (typeof frame.id === "string" || frame.id <= PLAUSIBLE_ID_MAX)) {
    return ifFitting(() => guessFrame(frame)) ?? notUnderstood(`schema ${frame.id} is missing`);
  }
  if (bytes.length === 0) return { name: "empty", text: "", isUnderstood: true };
  if (!isPlausible(text) && !ediSyntaxOf(text.chars)) return notUnderstood("binary");
  const syntax = syntaxOf(text.chars);
  return laidOut(`${text.encoding} text${syntax ? `, ${syntax.name}` : ""}`, text.chars, syntax?.layOut);
}

/** @type {(name: string, text: string, layOut?: (text: string) => string) => Reading} */
function laidOut(name, text, layOut) {
  return { name, text: madeVisible(layOut && utf8Size(text) <= LAYOUT_BYTES_MAX ? layOut(text) : text), isUnderstood: true };
}

/**
 * Bytes of an id's size are text only without any control character. In Windows-1252, at most a quarter of them may be beyond ASCII, and
 * they may not have the variant bits of a UUID, which are a rare character there.
 * @type {(bytes: Bytes, text: Decoded) => boolean}
 */
function isTextRatherThanId(bytes, text) {
  const isMostlyAscii = bytes.filter((byte) => byte > 0x7f).length <= bytes.length / 4;
  const hasUuidVariant = bytes.length === 16 && bytes[8] >> 6 === 2;
  return isPlain(text) && (text.encoding !== "Windows-1252" || (isMostlyAscii && !hasUuidVariant));
}

/**
 * Confluent's framing: 0 and a number of four bytes or, in a header, also 1 and a GUID. No registry gives out the number 0.
 * @type {(bytes: Bytes, schemaHeader: Bytes | null) => Frame | null}
 */
function frameOf(bytes, schemaHeader) {
  const start = schemaHeader ?? bytes;
  if (schemaHeader?.[0] === 1 && start.length >= 17) return { id: uuidText(start.subarray(1, 17)), body: bytes, headerRest: start.subarray(17) };
  const id = start[0] === 0 && start.length >= 5 ? new Reader(start.subarray(1)).u32() : 0;
  if (id === 0) return null;
  return schemaHeader ? { id, body: bytes, headerRest: start.subarray(5) } : { id, body: start.subarray(5), headerRest: null };
}

/** @type {(frame: Frame, format: Format) => Reading} */
function decodeFrame(frame, format) {
  const { id, body } = frame;
  if (format.name === "Avro") return laidOut(`Avro, schema ${id}`, decodeAvro(format.schema, body), layOutJson);
  if (format.name === "Protobuf") return laidOut(`Protobuf by field numbers, schema ${id}`, decodeProtobuf(messageOf(frame)), layOutJson);
  const text = decodeText(body) ?? "";
  demand(format.name === "JSON" && parsedJson(text) !== undefined, "it is not JSON");
  return laidOut(`JSON, schema ${id}`, text, layOutJson);
}

/**
 * Decodes a body without its schema. Avro can pass for Protobuf by chance, so that reading's name has a doubt.
 * @param {Frame} frame
 */
function guessFrame(frame) {
  const text = decodeText(frame.body) ?? "";
  if (isJsonDocument(text)) return laidOut(`JSON, without schema ${frame.id}`, text, layOutJson);
  const message = messageOf(frame);
  demand(message.length > 0, "there is no message");
  return laidOut(`perhaps Protobuf, by field numbers, without schema ${frame.id}`, decodeProtobuf(message), layOutJson);
}

/**
 * In Protobuf, the path to the message's type follows the id, wherever that is.
 * @param {Frame} frame
 */
function messageOf({ body, headerRest }) {
  const data = new Reader(headerRest ?? body);
  if (headerRest?.length !== 0) skipMessagePath(data);
  return headerRest ? body : data.take(data.left());
}

/** @param {Bytes} bytes */
function hexLines(bytes) {
  const lines = hex(bytes.subarray(0, HEX_BYTES_MAX)).match(/.{1,32}/g) ?? [];
  const more = bytes.length > HEX_BYTES_MAX ? [`[${bytes.length} bytes in all]`] : [];
  return [...lines.map((line) => line.replace(/(..)(?=.)/g, "$1 ")), ...more].join("\n");
}
