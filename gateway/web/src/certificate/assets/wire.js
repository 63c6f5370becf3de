// Waybill's binary encoding, hashes and signatures, as docs/reference/receipt-format.md specifies them.

/** @typedef {Uint8Array<ArrayBuffer>} Bytes */

/** The certificate proves nothing. */
export class Invalid extends Error {}

/** The certificate may well be genuine, but this page cannot tell. */
export class Unchecked extends Error {}

/** Set in a count or a length to say that more fields follow. */
const FLAG = 0x8000_0000;

/**
 * @param {unknown} condition
 * @param {string} reason
 * @returns {asserts condition}
 */
export function demand(condition, reason) {
  if (!condition) throw new Invalid(reason);
}

/** A cursor over encoded values. */
export class Reader {
  /** @param {Bytes} bytes */
  constructor(bytes) {
    this.bytes = bytes;
    this.position = 0;
  }

  left() {
    return this.bytes.length - this.position;
  }

  finish() {
    demand(this.left() === 0, "bytes are left over");
  }

  /** @param {number} count */
  take(count) {
    demand(count >= 0 && count <= this.left(), "it ends inside a value");
    this.position += count;
    return this.bytes.subarray(this.position - count, this.position);
  }

  /** @param {number} start */
  since(start) {
    return this.bytes.subarray(start, this.position);
  }

  u8() {
    demand(this.left() > 0, "it ends inside a value");
    return this.bytes[this.position++];
  }

  u16() {
    return this.u8() * 0x100 + this.u8();
  }

  u32() {
    return this.u16() * 0x1_0000 + this.u16();
  }

  u64() {
    return (BigInt(this.u32()) << 32n) + BigInt(this.u32());
  }

  i64() {
    return BigInt.asIntN(64, this.u64());
  }

  /** Exact up to 2^53, which is beyond every length. */
  varint() {
    for (let number = 0, shift = 0; shift < 70; shift += 7) {
      const byte = this.u8();
      number += (byte & 0x7f) * 2 ** shift;
      if (byte < 0x80) return number;
    }
    throw new Invalid("a number has no end");
  }

  /** @param {number[]} known */
  tag(...known) {
    const tag = this.u8();
    demand(known.includes(tag), `it has the unknown tag ${tag}`);
    return tag;
  }

  bool() {
    return this.tag(0, 1) === 1;
  }

  /** @returns {[boolean, number]} Bit 31, and the other bits. */
  flagged() {
    const number = this.u32();
    return [number >= FLAG, number % FLAG];
  }

  hash() {
    return this.take(32);
  }

  blob() {
    return this.take(this.u32());
  }

  string() {
    const text = decodeText(this.blob());
    demand(text !== null, "a text is not UTF-8");
    return text;
  }

  org() {
    const name = this.string();
    demand(/^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$/.test(name), "an organisation's name is not well formed");
    return name;
  }

  range() {
    return { first: this.i64(), last: this.i64() };
  }

  /**
   * @template T
   * @param {() => T} item Must consume a byte at least, so that a false count fails soon.
   */
  list(item, count = this.u32()) {
    const items = [];
    while (items.length < count) items.push(item());
    return items;
  }

  /**
   * A list that may be left out at the end of a frame.
   * @template T
   * @param {() => T} item
   */
  trailing(item) {
    return this.left() > 0 ? this.list(item) : [];
  }

  /**
   * A list that may have the number of its rules before its items.
   * @template T
   * @param {() => T} item
   */
  ruled(item) {
    const [hasRules, count] = this.flagged();
    if (hasRules) this.take(2);
    return this.list(item, count);
  }
}

/**
 * Null unless the bytes are UTF-8.
 * @param {Bytes} bytes
 */
export function decodeText(bytes) {
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
  } catch {
    return null;
  }
}

/** @param {string} text */
export function utf8(text) {
  return new TextEncoder().encode(text);
}

/** @param {Bytes[]} parts */
export function joined(parts) {
  const whole = new Uint8Array(parts.reduce((length, part) => length + part.length, 0));
  let position = 0;
  for (const part of parts) {
    whole.set(part, position);
    position += part.length;
  }
  return whole;
}

/**
 * @param {number | bigint} number
 * @param {4 | 8} size In bytes.
 */
export function bigEndian(number, size) {
  const bytes = new Uint8Array(8);
  new DataView(bytes.buffer).setBigInt64(0, BigInt(number));
  return bytes.subarray(8 - size);
}

/** @param {Bytes} bytes */
export function hex(bytes) {
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
}

/**
 * @param {Bytes} left
 * @param {Bytes} right
 */
export function same(left, right) {
  return left.length === right.length && left.every((byte, index) => byte === right[index]);
}

/** @param {Bytes[]} parts */
export async function sha256(...parts) {
  return new Uint8Array(await crypto.subtle.digest("SHA-256", joined(parts)));
}

/**
 * @param {string} tag
 * @param {Bytes[]} parts
 */
export function tagged(tag, ...parts) {
  return sha256(utf8(`${tag}\0`), ...parts);
}

/**
 * @param {Bytes} key
 * @param {Bytes} message
 * @param {Bytes} signature
 */
export async function verifies(key, message, signature) {
  try {
    const imported = await crypto.subtle.importKey("raw", key, "Ed25519", false, ["verify"]);
    return await crypto.subtle.verify("Ed25519", imported, signature, message);
  } catch (error) {
    if (error instanceof DOMException && error.name === "DataError") return false;
    throw new Unchecked("this browser cannot check Ed25519 signatures. Use a newer one");
  }
}

/**
 * The root of an RFC 6962 tree, from some of its leaves and their shared path.
 * @param {{ place: number, leaf: Bytes }[]} leaves
 * @param {number} size
 * @param {Bytes[]} path
 */
export async function merkleRoot(leaves, size, path) {
  const ascend = leaves.every(({ place }, index) => place < (leaves[index + 1]?.place ?? size));
  demand(leaves.length > 0 && ascend, "the leaves of a Merkle path are out of order");
  let used = 0;
  /** @type {(start: number, end: number, among: typeof leaves) => Promise<Bytes>} */
  const subtree = async (start, end, among) => {
    if (among.length === 0) {
      demand(used < path.length, "a Merkle path is too short");
      return path[used++];
    }
    if (end - start === 1) return sha256(Uint8Array.of(0), among[0].leaf);
    const middle = start + 2 ** (31 - Math.clz32(end - start - 1));
    const onLeft = among.filter(({ place }) => place < middle);
    const early = onLeft.length > 0 ? await subtree(start, middle, onLeft) : null;
    const right = await subtree(middle, end, among.slice(onLeft.length));
    return sha256(Uint8Array.of(1), early ?? (await subtree(start, middle, [])), right);
  };
  const root = await subtree(0, size, leaves);
  demand(used === path.length, "a Merkle path is too long");
  return root;
}
