// What the decompressors share: their limit, and the buffer that enforces it.

import { Unchecked, demand } from "./wire.js";

/** @import { Reader } from "./wire.js" */

/** For all batches of a certificate together. */
export const PLAIN_BYTES_MAX = 32 << 20;

export class TooLarge extends Unchecked {}

/** A buffer that grows up to a limit. */
export class Output {
  bytes = new Uint8Array(0);
  length = 0;

  /** @param {number} bytesMax */
  constructor(bytesMax) {
    this.bytesMax = bytesMax;
  }

  /** @param {number} count */
  #reserve(count) {
    const needed = this.length + count;
    if (needed > this.bytesMax) throw new TooLarge(`this page decompresses no more than ${PLAIN_BYTES_MAX >> 20} MiB`);
    if (needed <= this.bytes.length) return;
    const larger = new Uint8Array(Math.min(2 * needed, this.bytesMax));
    larger.set(this.bytes);
    this.bytes = larger;
  }

  /** @param {Uint8Array} bytes */
  append(bytes) {
    this.#reserve(bytes.length);
    this.bytes.set(bytes, this.length);
    this.length += bytes.length;
  }

  /**
   * Appends earlier output. The copy may overlap itself.
   * @param {number} floor The first byte that it may refer to.
   * @param {number} distance
   * @param {number} count
   */
  repeat(floor, distance, count) {
    demand(distance > 0 && distance <= this.length - floor, "it refers to bytes before its start");
    this.#reserve(count);
    for (const end = this.length + count; this.length < end; this.length++) {
      this.bytes[this.length] = this.bytes[this.length - distance];
    }
  }
}

/**
 * @param {Reader} data
 * @param {number} size In bytes.
 */
export function littleEndian(data, size) {
  return data.take(size).reduceRight((number, byte) => number * 256 + byte, 0);
}
