// The two entropy codes of zstd: finite state entropy (RFC 8878, section 4.1) and Huffman (section 4.2).

import { Reader, demand } from "./wire.js";

/** @import { Bytes } from "./wire.js" */

/** @typedef {{ symbol: number, bits: number, base: number }} FseState The next state is `base` plus so many `bits`. */
/** @typedef {{ log: number, states: FseState[] }} FseTable It has 2^log states. */
/** @typedef {{ log: number, symbols: Uint8Array, lengths: Uint8Array }} HuffmanTable The next `log` bits are the index. */

const HUFFMAN_BITS_MAX = 11;
const WEIGHTS_LOG_MAX = 6;

/** @param {number} number Above 0. */
function highestBit(number) {
  return 31 - Math.clz32(number);
}

/**
 * Up to 24 bits of a little-endian number. Those beyond its end are zeros.
 * @param {Bytes} bytes
 * @param {number} start
 * @param {number} count
 */
function bitsAt(bytes, start, count) {
  let word = 0;
  for (let index = Math.min((start >> 3) + 3, bytes.length - 1); index >= start >> 3; index--) word = (word << 8) | bytes[index];
  return (word >>> (start & 7)) & ((1 << count) - 1);
}

/** Both codes are read from their last bit to their first. */
export class BackwardBits {
  /** @param {Bytes} bytes The highest bit that is set marks the end. */
  constructor(bytes) {
    const last = bytes.at(-1);
    demand(last, "a stream of bits has no end mark");
    this.bytes = bytes;
    /** How many bits are unread. It is negative after a read beyond the start, which gives zeros. */
    this.left = 8 * (bytes.length - 1) + highestBit(last);
  }

  /** @param {number} count Up to 24. */
  peek(count) {
    if (count <= this.left) return bitsAt(this.bytes, this.left - count, count);
    return this.left > 0 ? bitsAt(this.bytes, 0, this.left) << (count - this.left) : 0;
  }

  /** @type {(count: number) => number} */
  read(count) {
    if (count > 24) return this.read(count - 16) * 0x1_0000 + this.read(16);
    const number = this.peek(count);
    this.left -= count;
    return number;
  }

  finish() {
    demand(this.left === 0, "a stream of bits has another length than its symbols");
  }
}

/**
 * @param {number} log
 * @param {number[]} shares How many of the 2^log states each symbol has. -1 is a symbol that is rarer than one state.
 * @returns {FseTable}
 */
export function fseTable(log, shares) {
  const size = 1 << log;
  const symbols = new Array(size).fill(0);
  let rareFrom = size;
  shares.forEach((share, symbol) => share < 0 && (symbols[--rareFrom] = symbol));
  // The stride is odd, so it visits every state once.
  const stride = (size >> 1) + (size >> 3) + 3;
  let position = 0;
  shares.forEach((share, symbol) => {
    for (let placed = 0; placed < share; placed++) {
      symbols[position] = symbol;
      do position = (position + stride) % size;
      while (position >= rareFrom);
    }
  });
  const ranks = shares.map(Math.abs);
  const states = symbols.map((symbol) => {
    const rank = ranks[symbol]++;
    const bits = log - highestBit(rank);
    return { symbol, bits, base: (rank << bits) - size };
  });
  return { log, states };
}

/**
 * Reads a table's description (section 4.1.1), which is the only stream of bits that runs forwards.
 * @param {Reader} data
 * @param {number} logMax
 * @param {number} symbolsMax
 */
export function readFseTable(data, logMax, symbolsMax) {
  const rest = data.bytes.subarray(data.position);
  let position = 0;
  const read = (/** @type {number} */ count) => bitsAt(rest, (position += count) - count, count);
  const log = read(4) + 5;
  demand(log <= logMax, "a table is too large");
  const shares = [];
  for (let free = 1 << log; free > 0; ) {
    // The value lies from 0 to free + 1. The lowest values take one bit less than the others.
    const width = highestBit(free + 1);
    const shortCount = (2 << width) - (free + 2);
    const low = read(width);
    const share = (low < shortCount || read(1) === 0 ? low : low + (1 << width) - shortCount) - 1;
    shares.push(share);
    free -= Math.abs(share);
    for (let zeros = share === 0 ? 3 : 0; zeros === 3 && shares.length <= symbolsMax; ) {
      zeros = read(2);
      shares.push(...new Array(zeros).fill(0));
    }
    demand(shares.length <= symbolsMax, "a table has too many symbols");
  }
  data.take(Math.ceil(position / 8));
  return fseTable(log, shares);
}

/**
 * Reads a Huffman code's description (section 4.2.1).
 * @param {Reader} data
 * @returns {HuffmanTable}
 */
export function readHuffmanTable(data) {
  const header = data.u8();
  const weights =
    header < 128
      ? packedWeights(new Reader(data.take(header)))
      : [...data.take((header - 126) >> 1)].flatMap((byte) => [byte >> 4, byte & 15]).slice(0, header - 127);
  const cells = (/** @type {number} */ weight) => (1 << weight) >> 1;
  const used = weights.reduce((sum, weight) => sum + cells(weight), 0);
  demand(used > 0 && used < 1 << HUFFMAN_BITS_MAX, "a Huffman code is empty or too long");
  // The last symbol's weight is left out, since it is what fills the table.
  const log = highestBit(used) + 1;
  const unused = (1 << log) - used;
  demand((unused & (unused - 1)) === 0, "a Huffman code is incomplete");
  weights.push(highestBit(unused) + 1);

  const table = { log, symbols: new Uint8Array(1 << log), lengths: new Uint8Array(1 << log) };
  let start = 0;
  for (const symbol of [...weights.keys()].sort((left, right) => weights[left] - weights[right])) {
    const end = start + cells(weights[symbol]);
    table.symbols.fill(symbol, start, end);
    table.lengths.fill(log + 1 - weights[symbol], start, end);
    start = end;
  }
  return table;
}

/**
 * Two states take turns, until one of them reads beyond the stream.
 * @param {Reader} data
 */
function packedWeights(data) {
  const { log, states } = readFseTable(data, WEIGHTS_LOG_MAX, HUFFMAN_BITS_MAX + 2);
  const bits = new BackwardBits(data.take(data.left()));
  let current = states[bits.read(log)];
  let other = states[bits.read(log)];
  demand(bits.left >= 0, "a Huffman code's weights end too early");
  const weights = [];
  while (bits.left >= 0) {
    demand(weights.push(current.symbol) < 255, "a Huffman code has too many symbols");
    [current, other] = [other, states[current.base + bits.read(current.bits)]];
  }
  return [...weights, current.symbol];
}

/**
 * @param {HuffmanTable} table
 * @param {Bytes} stream
 * @param {Bytes} plain Is filled.
 */
export function decodeHuffman({ log, symbols, lengths }, stream, plain) {
  const bits = new BackwardBits(stream);
  for (let index = 0; index < plain.length; index++) {
    const cell = bits.peek(log);
    plain[index] = symbols[cell];
    bits.left -= lengths[cell];
  }
  bits.finish();
}
