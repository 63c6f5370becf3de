// Kafka's codecs, within a limit. Their own checksums are skipped, since the commitment covers every byte.

import { Output, littleEndian } from "./output.js";
import { Reader, Unchecked, demand, hex } from "./wire.js";
import { unpackZstd } from "./zstd.js";

/** @import { Bytes } from "./wire.js" */

/**
 * @param {number} codec As in a batch's attributes.
 * @param {Bytes} packed
 * @param {number} bytesMax
 */
export async function unpack(codec, packed, bytesMax) {
  const plain = new Output(bytesMax);
  if (codec === 0 || packed.length === 0) plain.append(packed);
  else if (codec === 1) await unpackGzip(packed, plain);
  else if (codec === 2) unpackSnappy(packed, plain);
  else if (codec === 3) unpackLz4(new Reader(packed), plain);
  else if (codec === 4) unpackZstd(packed, plain);
  else throw new Unchecked(`it is compressed with the unknown codec ${codec}`);
  return plain.bytes.subarray(0, plain.length);
}

/**
 * @param {Bytes} packed
 * @param {Output} plain
 */
async function unpackGzip(packed, plain) {
  // A browser decompresses each piece whole, so small ones keep it near the limit.
  const pieceBytes = 1024;
  let decompression;
  try {
    decompression = new DecompressionStream("gzip");
  } catch {
    throw new Unchecked("it is compressed with gzip, and this browser lacks that codec");
  }
  const data = new Reader(packed);
  const pieces = new ReadableStream({
    pull: (stream) => (data.left() > 0 ? stream.enqueue(data.take(Math.min(pieceBytes, data.left()))) : stream.close()),
  });
  const reader = pieces.pipeThrough(decompression).getReader();
  for (;;) {
    const { done, value } = await reader.read().catch(() => {
      throw new Unchecked("this browser cannot read its gzip");
    });
    if (done) return;
    plain.append(value);
  }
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
