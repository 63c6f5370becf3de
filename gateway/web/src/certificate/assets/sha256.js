// SHA-256 (FIPS 180-4) of a file, piece by piece. WebCrypto hashes only what is in memory at once.

import { bigEndian, hex, joined } from "./wire.js";

/** A multiple of the block size. */
const PIECE_BYTES = 4 << 20;

const PRIMES = Array.from({ length: 310 }, (_, index) => index + 2).filter((number, _, all) =>
  all.every((divisor) => divisor >= number || number % divisor !== 0),
);
const INITIAL = Int32Array.from(PRIMES.slice(0, 8), (prime) => fractionOfRoot(prime, 2n));
const CONSTANTS = Int32Array.from(PRIMES, (prime) => fractionOfRoot(prime, 3n));

/**
 * The first 32 bits after the point, in integers, since browsers may round `Math.cbrt` differently.
 * @param {number} prime
 * @param {bigint} degree
 */
function fractionOfRoot(prime, degree) {
  let root = 0n;
  for (let bit = 1n << 36n; bit > 0n; bit >>= 1n) {
    if ((root | bit) ** degree <= BigInt(prime) << (32n * degree)) root |= bit;
  }
  return Number(BigInt.asIntN(32, root));
}

/**
 * In hexadecimal.
 * @param {Blob} file
 * @param {(bytesDone: number) => void} progress
 */
export async function hashFile(file, progress) {
  const state = INITIAL.slice();
  const wholeBytes = file.size - (file.size % 64);
  for (let start = 0; start < wholeBytes; start += PIECE_BYTES) {
    progress(start);
    compress(state, await file.slice(start, Math.min(start + PIECE_BYTES, wholeBytes)).arrayBuffer());
  }
  const rest = new Uint8Array(await file.slice(wholeBytes).arrayBuffer());
  const zeros = new Uint8Array((119 - rest.length) % 64);
  compress(state, joined([rest, Uint8Array.of(0x80), zeros, bigEndian(BigInt(file.size) * 8n, 8)]).buffer);
  return hex(joined(Array.from(state, (word) => bigEndian(word, 4))));
}

/** @type {(word: number, bits: number) => number} */
const rotate = (word, bits) => (word >>> bits) | (word << (32 - bits));

/**
 * The letters are those of the standard, section 6.2.2.
 * @param {Int32Array} state
 * @param {ArrayBuffer} blocks
 */
function compress(state, blocks) {
  const view = new DataView(blocks);
  const w = new Int32Array(64);
  for (let start = 0; start < blocks.byteLength; start += 64) {
    for (let t = 0; t < 16; t++) w[t] = view.getInt32(start + 4 * t);
    for (let t = 16; t < 64; t++) {
      const x = w[t - 15];
      const y = w[t - 2];
      w[t] = w[t - 16] + (rotate(x, 7) ^ rotate(x, 18) ^ (x >>> 3)) + w[t - 7] + (rotate(y, 17) ^ rotate(y, 19) ^ (y >>> 10));
    }
    let a = state[0], b = state[1], c = state[2], d = state[3], e = state[4], f = state[5], g = state[6], h = state[7];
    for (let t = 0; t < 64; t++) {
      const t1 = (h + (rotate(e, 6) ^ rotate(e, 11) ^ rotate(e, 25)) + ((e & f) ^ (~e & g)) + CONSTANTS[t] + w[t]) | 0;
      const t2 = ((rotate(a, 2) ^ rotate(a, 13) ^ rotate(a, 22)) + ((a & b) ^ (a & c) ^ (b & c))) | 0;
      h = g;
      g = f;
      f = e;
      e = (d + t1) | 0;
      d = c;
      c = b;
      b = a;
      a = (t1 + t2) | 0;
    }
    state[0] += a;
    state[1] += b;
    state[2] += c;
    state[3] += d;
    state[4] += e;
    state[5] += f;
    state[6] += g;
    state[7] += h;
  }
}
