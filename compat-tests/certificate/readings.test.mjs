// Checks that the script reads bytes as the crate `waybill-reading` does, and that no bytes make it fail.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import { floatText } from "../../gateway/web/src/certificate/assets/reading/numbers.js";
import { readPart } from "../../gateway/web/src/certificate/assets/reading/reading.js";
import { Registry, readStoredSchema } from "../../gateway/web/src/certificate/assets/reading/registry.js";
import { inOrder } from "../../gateway/web/src/certificate/assets/times.js";
import { bigEndian, joined, utf8 } from "../../gateway/web/src/certificate/assets/wire.js";
import { seeded } from "./seeded.mjs";

const { schemas, vectors } = JSON.parse(readFileSync(new URL("../receipt/readings.json", import.meta.url), "utf8"));
const fromHex = (/** @type {string} */ digits) => Uint8Array.from(Buffer.from(digits, "hex"));
const registryOf = (/** @type {object[]} */ all) => new Registry(all.map((schema) => readStoredSchema(utf8(JSON.stringify(schema)))));
const partOf = (/** @type {any} */ { hex, part, schema_header: header }) => ({
  bytes: fromHex(hex),
  mayBeId: part !== "value",
  schemaHeader: header === undefined ? null : fromHex(header),
});

test("every vector has its name and its text", () => {
  const registry = registryOf(schemas);
  assert.ok(vectors.length > 50);
  for (const vector of vectors) {
    const { name, text } = readPart(partOf(vector), registry);
    const expected = vector.by_numbers ?? vector;
    assert.deepEqual({ name, text }, { name: expected.name, text: expected.text }, vector.case);
  }
});

test("changed bytes and changed schemas are read without an exception or an invisible character", () => {
  const next = seeded(5);
  const changedText = (/** @type {string} */ text) => {
    const at = next(text.length);
    return text.slice(0, at) + ['"', "[", "null", "1", ""][next(5)] + text.slice(at + next(9));
  };
  for (let round = 0; round < 20_000; round++) {
    const part = partOf(vectors[round % vectors.length]);
    const changesSchemas = round % 7 === 0;
    if (part.bytes.length > 0 && !changesSchemas) part.bytes[next(part.bytes.length)] = next(256);
    const all = schemas.map((/** @type {any} */ it) => (changesSchemas && it.schema ? { ...it, schema: changedText(it.schema) } : it));
    assert.doesNotMatch(readPart(part, registryOf(part.bytes[0] === 0 ? all : [])).text, /[^\P{Cc}\t\n]|\u202e/u, `round ${round}`);
  }
});

test("a schema cannot turn a few bytes into endless text or recursion", () => {
  const circle = { type: "record", name: "A", fields: [{ name: "a", type: "A" }] };
  for (const [schema, body] of [[{ type: "array", items: "null" }, "feffffffffffffff7f00"], [circle, ""]]) {
    const part = { bytes: fromHex(`0000000001${body}`), mayBeId: false, schemaHeader: null };
    assert.equal(readPart(part, registryOf([{ id: 1, schema: JSON.stringify(schema) }])).name, "not understood: does not fit schema 1");
  }
});

test("a float has the fewest digits that identify it", () => {
  for (const text of ["0", "0.1", "-1499.4", "16777216", "1e-45", "3.4028235e+38", "1.2621775e-29", "NaN", "-Infinity"]) {
    assert.equal(floatText(new Uint8Array(Float32Array.of(Number(text)).buffer)), text);
  }
  for (const text of ["0", "1499.4", "1e+21", "-1.5e-7", "1200", "5e-324", "NaN", "-Infinity", "1375114297121643.3"]) {
    assert.equal(floatText(new Uint8Array(Float64Array.of(Number(text)).buffer)), text);
  }
});

test("a file is never checked before it is received, nor received before it is served", () => {
  /** @type {(org: string, timeMs: bigint, ...leaf: Uint8Array<ArrayBuffer>[]) => any} */
  const leaf = (org, timeMs, ...entry) => ({ signer: { org }, timeMs, leaf: joined(entry) });
  const served = leaf("acme", 9n, Uint8Array.of(2), bigEndian(6, 4), utf8("globex"));
  const leaves = [leaf("globex", 5n, Uint8Array.of(42)), leaf("globex", 7n, Uint8Array.of(44)), served, leaf("acme", 1n, Uint8Array.of(1))];
  assert.deepEqual(inOrder(leaves).map(({ leaf, timeMs }) => [leaf.leaf[0], timeMs]), [[1, 1n], [2, 5n], [44, 5n], [42, 5n]]);
});
