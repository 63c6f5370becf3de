// Compares the checker's zstd decoder with the zstd library in Node.js.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { constants, zstdCompressSync, zstdDecompressSync } from "node:zlib";

import { unpack } from "../../gateway/web/src/certificate/assets/codecs.js";
import { TooLarge } from "../../gateway/web/src/certificate/assets/output.js";
import { Unchecked } from "../../gateway/web/src/certificate/assets/wire.js";
import { seeded } from "./seeded.mjs";

const ZSTD = 4;
const next = seeded(3);
const filled = (/** @type {number} */ size, /** @type {() => number} */ byte) => Buffer.from(Array.from({ length: size }, byte));
const prose = readFileSync(new URL("../../docs/reference/receipt-format.md", import.meta.url));
const order = () => `{"order":${next(9999)},"item":"${["bolts", "nuts", "washers"][next(3)]}","amount":${next(99999) / 100}}`;
const orders = (/** @type {number} */ count) => Buffer.from(Array.from({ length: count }, order).join("\n"));
const noise = filled(70_000, () => next(256));
const words = Array.from({ length: 256 }, () => filled(4, () => next(256)));

/** Together they make the library use every kind of block, of literals and of table. */
const SAMPLES = {
  "one byte": Buffer.from("a"),
  "one order": orders(1),
  "a few orders": orders(9),
  "orders in several blocks": orders(7000),
  prose,
  noise,
  "one byte in several blocks": Buffer.alloc(300_000, 7),
  "few symbols": filled(3000, () => Math.min(next(9), next(9))),
  "long literals and far matches": Buffer.concat([noise, Buffer.alloc(200_000), noise]),
  "one literal between matches": Buffer.concat([noise, noise, ...Array.from({ length: 3000 }, (_, at) => noise.subarray(at, at + 40).with(0, 0))]),
  "many short matches": Buffer.concat(Array.from({ length: 70_000 }, () => words[next(256)].subarray(0, 3))),
};

/** @type {(plain: Buffer, level: number, more?: Record<number, number>) => Uint8Array<ArrayBuffer>} */
const packed = (plain, level, more = {}) =>
  Uint8Array.from(zstdCompressSync(plain, { params: { [constants.ZSTD_c_compressionLevel]: level, ...more } }));

test("what the library writes at every level is read", async () => {
  for (const [name, plain] of Object.entries(SAMPLES)) {
    for (let level = -5; level <= 22; level++) {
      assert.ok(plain.equals(await unpack(ZSTD, packed(plain, level), plain.length)), `${name} at level ${level}`);
    }
  }
});

test("frames may follow each other, be skippable, have a checksum, a small window and no size", async () => {
  const { ZSTD_c_checksumFlag, ZSTD_c_contentSizeFlag, ZSTD_c_windowLog } = constants;
  const streamed = packed(prose, 3, { [ZSTD_c_checksumFlag]: 1, [ZSTD_c_contentSizeFlag]: 0, [ZSTD_c_windowLog]: 10 });
  const frames = Buffer.concat([streamed, Buffer.from("5f2a4d1802000000ffff", "hex"), packed(Buffer.alloc(0), 3), packed(prose, 19)]);
  assert.ok(Buffer.concat([prose, prose]).equals(await unpack(ZSTD, Uint8Array.from(frames), 1 << 20)));
});

test("the output ends at the limit", async () => {
  for (const plain of Object.values(SAMPLES)) await assert.rejects(unpack(ZSTD, packed(plain, 3), plain.length - 1), TooLarge);
});

test("a changed frame is either refused, or read as the library reads it", async () => {
  const small = [SAMPLES["a few orders"], SAMPLES["few symbols"], prose.subarray(0, 4000), orders(200)];
  const frames = small.flatMap((plain) => [1, 19].map((level) => packed(plain, level, { [constants.ZSTD_c_contentSizeFlag]: 0 })));
  let read = 0;
  for (let round = 0; round < 6000; round++) {
    const frame = frames[round % frames.length];
    // Headers and tables lie near the start, so half of the changes go there. The window's byte stays, since the library limits it.
    const position = 6 + next(next(2) ? 80 : frame.length - 6);
    const changed = round % 10 === 0 ? frame.subarray(0, position) : frame.with(position, frame[position] ^ (1 << next(8)));
    const ours = await unpack(ZSTD, changed, 1 << 20).catch((error) => assert.ok(error instanceof Unchecked, `round ${round}: ${error}`));
    if (!ours) continue;
    assert.ok(zstdDecompressSync(changed).equals(ours), `round ${round}`);
    read += 1;
  }
  assert.ok(read > 500 && read < 5500, `${read} were read`);
});
