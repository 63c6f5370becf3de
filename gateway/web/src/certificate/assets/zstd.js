// Decompresses zstd (RFC 8878), which browsers do not offer to scripts. Kafka uses no dictionaries, so there are none here.

import { BackwardBits, decodeHuffman, fseTable, readFseTable, readHuffmanTable } from "./entropy.js";
import { littleEndian } from "./output.js";
import { Invalid, Reader, Unchecked, demand } from "./wire.js";

/** @import { FseTable, HuffmanTable } from "./entropy.js" */
/** @import { Output } from "./output.js" */
/** @import { Bytes } from "./wire.js" */

const ZSTD_MAGIC = 0xfd2fb528;
/** Any of the lowest four bits may be set too. */
const SKIPPABLE_MAGIC = 0x184d2a50;
const BLOCK_BYTES_MAX = 128 << 10;

/** @type {(count: number, number: number) => number[]} */
const times = (count, number) => new Array(count).fill(number);

/**
 * The three numbers of a sequence (section 3.1.1.3.2.1.1). A symbol stands for its baseline plus some extra bits, and each baseline
 * follows the largest number of the symbol before it.
 * @type {(first: number, extraBits: number[], logMax: number, predefined: FseTable) => SequenceCode}
 * @typedef {{ baselines: number[], extraBits: number[], logMax: number, predefined: FseTable }} SequenceCode
 */
const sequenceCode = (first, extraBits, logMax, predefined) => {
  const baselines = [first];
  extraBits.forEach((bits, symbol) => baselines.push(baselines[symbol] + 2 ** bits));
  return { baselines, extraBits, logMax, predefined };
};
const LITERAL_LENGTHS = sequenceCode(
  0,
  [...times(16, 0), 1, 1, 1, 1, 2, 2, 3, 3, 4, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16],
  9,
  fseTable(6, [4, 3, ...times(11, 2), 1, 1, 1, ...times(9, 2), 3, 2, ...times(5, 1), ...times(4, -1)]),
);
const MATCH_OFFSETS = sequenceCode(1, [...Array(32).keys()], 8, fseTable(5, [...times(6, 1), 2, 2, 2, ...times(15, 1), ...times(5, -1)]));
const MATCH_LENGTHS = sequenceCode(
  3,
  [...times(32, 0), 1, 1, 1, 1, 2, 2, 3, 3, 4, 4, 5, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16],
  9,
  fseTable(6, [1, 4, 3, ...times(6, 2), ...times(37, 1), ...times(7, -1)]),
);

/**
 * Appends the content of all frames. The zstd library tolerates some things that the RFC forbids, so what fails here is only unchecked.
 * @param {Bytes} packed
 * @param {Output} plain
 */
export function unpackZstd(packed, plain) {
  const data = new Reader(packed);
  try {
    while (data.left() > 0) {
      const magic = littleEndian(data, 4);
      if (magic === ZSTD_MAGIC) new ZstdFrame(plain).unpack(data);
      else if (magic - (magic % 16) === SKIPPABLE_MAGIC) data.take(littleEndian(data, 4));
      else throw new Invalid("it is not a frame");
    }
  } catch (error) {
    throw error instanceof Invalid ? new Unchecked(`this page cannot read its zstd (${error.message})`) : error;
  }
}

/** What the blocks of one frame pass on to each other. */
class ZstdFrame {
  #windowBytes = 0;
  #recentOffsets = [1, 4, 8];
  /** @type {HuffmanTable | null} */
  #huffman = null;
  /** @type {Map<SequenceCode, FseTable>} */
  #tables = new Map();

  /** @param {Output} plain */
  constructor(plain) {
    this.plain = plain;
    this.start = plain.length;
  }

  /** @param {Reader} data After the magic number. */
  unpack(data) {
    const flags = data.u8();
    demand((flags & 8) === 0, "a reserved bit is set");
    const isOneSegment = (flags & 32) !== 0;
    const window = isOneSegment ? 0 : data.u8();
    demand(littleEndian(data, [0, 1, 2, 4][flags & 3]) === 0, "it needs a dictionary");
    const sizeBytes = [isOneSegment ? 1 : 0, 2, 4, 8][flags >> 6];
    const size = littleEndian(data, sizeBytes) + (sizeBytes === 2 ? 256 : 0);
    this.#windowBytes = isOneSegment ? size : 2 ** (7 + (window >> 3)) * (8 + (window & 7));

    for (let isLast = false; !isLast; ) {
      const header = littleEndian(data, 3);
      const kind = (header >> 1) & 3;
      const length = header >> 3;
      const before = this.plain.length;
      isLast = (header & 1) === 1;
      demand(kind < 3 && length <= BLOCK_BYTES_MAX, "a block is too large or of an unknown kind");
      if (kind === 0) this.plain.append(data.take(length));
      else if (kind === 1) this.plain.append(new Uint8Array(length).fill(data.u8()));
      else this.#unpackBlock(new Reader(data.take(length)));
      demand(this.plain.length - before <= BLOCK_BYTES_MAX, "a block is too large");
    }
    demand(sizeBytes === 0 || this.plain.length - this.start === size, "a frame has another size than it says");
    if (flags & 4) data.take(4); // Checksum.
  }

  /** @param {Reader} data */
  #unpackBlock(data) {
    const literals = new Reader(this.#readLiterals(data));
    const first = data.u8();
    const count = first < 128 ? first : first < 255 ? (first - 128) * 256 + data.u8() : 0x7f00 + littleEndian(data, 2);
    if (count > 0) this.#runSequences(data, count, literals);
    data.finish();
    this.plain.append(literals.take(literals.left()));
  }

  /**
   * Section 3.1.1.3.1.
   * @param {Reader} data
   */
  #readLiterals(data) {
    const first = data.u8();
    const kind = first & 3;
    const format = (first >> 2) & 3;
    if (kind < 2) {
      const count = format % 2 === 0 ? first >> 3 : (first >> 4) + 16 * littleEndian(data, format === 1 ? 1 : 2);
      demand(count <= BLOCK_BYTES_MAX, "a block has too many literals");
      return kind === 0 ? data.take(count) : new Uint8Array(count).fill(data.u8());
    }
    const sizes = (first >> 4) + 16 * littleEndian(data, [2, 2, 3, 4][format]);
    const sizeLimit = 2 ** [10, 10, 14, 18][format];
    const literals = new Uint8Array(sizes % sizeLimit);
    const packed = new Reader(data.take(Math.floor(sizes / sizeLimit)));
    if (kind === 2) this.#huffman = readHuffmanTable(packed);
    const table = this.#huffman;
    demand(table, "a block repeats a Huffman code that no block has described");

    // With four streams, the first three state their lengths, and each has a quarter of the literals, rounded up.
    const lengths = format === 0 ? [] : packed.list(() => littleEndian(packed, 2), 3);
    const quarter = Math.ceil(literals.length / 4);
    demand(lengths.length * quarter <= literals.length, "a block has too few literals for four streams");
    lengths.forEach((length, index) => decodeHuffman(table, packed.take(length), literals.subarray(index * quarter, (index + 1) * quarter)));
    decodeHuffman(table, packed.take(packed.left()), literals.subarray(lengths.length * quarter));
    return literals;
  }

  /**
   * Each sequence appends some literals, and then a copy of earlier output (section 3.1.1.3.2).
   * @param {Reader} data
   * @param {number} count
   * @param {Reader} literals
   */
  #runSequences(data, count, literals) {
    const modes = data.u8();
    demand((modes & 3) === 0, "a reserved bit is set");
    const ofLiterals = this.#readTable(data, LITERAL_LENGTHS, modes >> 6);
    const ofOffsets = this.#readTable(data, MATCH_OFFSETS, (modes >> 4) & 3);
    const ofMatches = this.#readTable(data, MATCH_LENGTHS, (modes >> 2) & 3);
    const bits = new BackwardBits(data.take(data.left()));
    let [literal, offset, match] = [ofLiterals, ofOffsets, ofMatches].map(({ log, states }) => states[bits.read(log)]);
    /** @type {(code: SequenceCode, symbol: number) => number} */
    const number = ({ baselines, extraBits }, symbol) => baselines[symbol] + bits.read(extraBits[symbol]);
    for (let left = count; left > 0; left--) {
      const offsetValue = number(MATCH_OFFSETS, offset.symbol);
      const matchLength = number(MATCH_LENGTHS, match.symbol);
      const literalLength = number(LITERAL_LENGTHS, literal.symbol);
      if (left > 1) {
        literal = ofLiterals.states[literal.base + bits.read(literal.bits)];
        match = ofMatches.states[match.base + bits.read(match.bits)];
        offset = ofOffsets.states[offset.base + bits.read(offset.bits)];
      }
      this.plain.append(literals.take(literalLength));
      const floor = Math.max(this.start, this.plain.length - this.#windowBytes);
      this.plain.repeat(floor, this.#distance(offsetValue, literalLength), matchLength);
    }
    bits.finish();
  }

  /** @type {(data: Reader, code: SequenceCode, mode: number) => FseTable} */
  #readTable(data, code, mode) {
    const symbolCount = code.extraBits.length;
    if (mode === 0) this.#tables.set(code, code.predefined);
    if (mode === 1) this.#tables.set(code, { log: 0, states: [{ symbol: data.u8(), bits: 0, base: 0 }] });
    if (mode === 2) this.#tables.set(code, readFseTable(data, code.logMax, symbolCount));
    const table = this.#tables.get(code);
    demand(table && table.states[0].symbol < symbolCount, "a block has no table for its sequences");
    return table;
  }

  /**
   * The values 1 to 3 name a recent offset (section 3.1.1.5).
   * @param {number} value
   * @param {number} literalLength
   */
  #distance(value, literalLength) {
    const recent = this.#recentOffsets;
    const rank = value > 3 ? Infinity : literalLength === 0 ? value : value - 1;
    const distance = value > 3 ? value - 3 : rank === 3 ? recent[0] - 1 : recent[rank];
    recent.copyWithin(1, 0, Math.min(rank, 2));
    recent[0] = distance;
    return distance;
  }
}
