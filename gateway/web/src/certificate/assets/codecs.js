// Kafka's codecs, within a limit. Their own checksums are skipped, since the commitment covers every byte.

import { Reader, Unchecked, demand, hex } from "./wire.js";

/** @import { Bytes } from "./wire.js" */

/** For all batches of a certificate together. */
export const PLAIN_BYTES_MAX = 32 << 20;

export class TooLarge extends Unchecked {}

/**
 * @param {number} codec As in a batch's attributes.
 * @param {Bytes} packed
 * @param {number} bytesMax
 */
export async function unpack(codec, packed, bytesMax) {
  const plain = new Output(bytesMax);
  if (codec === 0 || packed.length === 0) plain.append(packed);
  else if (codec === 1) await unpackNatively("gzip", packed, plain);
  else if (codec === 2) unpackSnappy(packed, plain);
  else if (codec === 3) unpackLz4(new Reader(packed), plain);
  else if (codec === 4) await unpackNatively("zstd", packed, plain);
  else throw new Unchecked(`it is compressed with the unknown codec ${codec}`);
  return plain.bytes.subarray(0, plain.length);
}

/** A buffer that grows up to a limit. */
class Output {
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
 * @param {string} name
 * @param {Bytes} packed
 * @param {Output} plain
 */
async function unpackNatively(name, packed, plain) {
  // A browser decompresses each piece whole, so small ones keep it near the limit.
  const pieceBytes = 1024;
  let decompression;
  try {
    decompression = new DecompressionStream(/** @type {CompressionFormat} */ (name));
  } catch {
    throw new Unchecked(`it is compressed with ${name}, and this browser lacks that codec`);
  }
  const data = new Reader(packed);
  const pieces = new ReadableStream({
    pull: (stream) => (data.left() > 0 ? stream.enqueue(data.take(Math.min(pieceBytes, data.left()))) : stream.close()),
  });
  const reader = pieces.pipeThrough(decompression).getReader();
  for (;;) {
    const { done, value } = await reader.read().catch(() => {
      throw new Unchecked(`this browser cannot read its ${name}`);
    });
    if (done) return;
    plain.append(value);
  }
}

/**
 * @param {Reader} data
 * @param {number} size In bytes.
 */
function littleEndian(data, size) {
  return data.take(size).reduceRight((number, byte) => number * 256 + byte, 0);
}

/**
 * One raw block, or the blocks of snappy-java.
 * @param {Bytes} packed
 * @param {Output} plain
 */
function unpackSnappy(packed, plain) {
  const isFramed = hex(packed.subarray(0, 8)) === "82534e4150505900";
  const blocks = new Reader(packed.subarray(isFramed ? 16 : 0));
  while (blocks.left() > 0) {
    const data = new Reader(blocks.take(isFramed ? blocks.u32() : blocks.left()));
    const floor = plain.length;
    const size = data.varint();
    while (data.left() > 0) {
      const tag = data.u8();
      const [number, kind] = [tag >> 2, tag & 3];
      if (kind === 0) plain.append(data.take(1 + (number < 60 ? number : littleEndian(data, number - 59))));
      else if (kind === 1) plain.repeat(floor, (number >> 3) * 256 + data.u8(), (number & 7) + 4);
      else plain.repeat(floor, littleEndian(data, kind === 2 ? 2 : 4), number + 1);
    }
    demand(plain.length - floor === size, "a snappy block has another size than it says");
  }
}

/**
 * @param {Reader} frame
 * @param {Output} plain
 */
function unpackLz4(frame, plain) {
  const magic = littleEndian(frame, 4);
  const flags = frame.u8();
  demand(magic === 0x184d2204 && (flags & 0xc3) === 0x40, "it is not an LZ4 frame");
  const [isIndependent, hasBlockSums, hasSize] = [32, 16, 8].map((bit) => (flags & bit) !== 0);
  frame.take(hasSize ? 10 : 2);
  for (let header = littleEndian(frame, 4); header !== 0; header = littleEndian(frame, 4)) {
    const block = frame.take(header % 2 ** 31);
    if (header >= 2 ** 31) plain.append(block);
    else unpackLz4Block(new Reader(block), plain, isIndependent ? plain.length : 0);
    if (hasBlockSums) frame.take(4);
  }
}

/**
 * @param {Reader} data
 * @param {Output} plain
 * @param {number} floor
 */
function unpackLz4Block(data, plain, floor) {
  const extended = (/** @type {number} */ length) => {
    for (let goesOn = length === 15; goesOn; ) {
      const byte = data.u8();
      length += byte;
      goesOn = byte === 255;
    }
    return length;
  };
  for (;;) {
    const token = data.u8();
    plain.append(data.take(extended(token >> 4)));
    if (data.left() === 0) return;
    plain.repeat(floor, littleEndian(data, 2), extended(token & 15) + 4);
  }
}
