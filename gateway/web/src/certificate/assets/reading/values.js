// Collects the values of an Avro or Protobuf record, written like JSON without white space.
//
// A schema can turn one byte into any amount of text, for example with an array of nulls. Every value writes at least one character, so
// the limit on the text also limits the time.

import { Invalid, demand, hex } from "../wire.js";
import { decodeAny, foreignFormat, isPlain, isPlausible, utf8Size } from "./text.js";

/** @import { Bytes } from "../wire.js" */

/** How deep values may be nested. */
export const DEPTH_MAX = 64;
/** Binary fields up to this size are usually ids or numbers, and only look like text by chance. */
const ID_BYTES_MAX = 16;

/**
 * Null if the bytes do not fit the reading that `read` tries. That says nothing against the certificate.
 * @template T
 * @param {() => T} read
 */
export function ifFitting(read) {
  try {
    return read();
  } catch (error) {
    if (error instanceof Invalid) return null;
    throw error;
  }
}

/** A record's values so far. */
export class Values {
  json = "";
  #bytesLeft;
  #isAfterOpening = false;

  /** @param {Bytes} input */
  constructor(input) {
    this.#bytesLeft = Math.min(4096 + 128 * input.length, 16 << 20);
  }

  /** @param {string} word Punctuation, a number or a keyword. */
  word(word) {
    this.#bytesLeft -= utf8Size(word);
    demand(this.#bytesLeft >= 0, "its text is too long");
    this.json += word;
    this.#isAfterOpening = word === "{" || word === "[";
  }

  /** @param {string} text */
  string(text) {
    this.word(JSON.stringify(text));
  }

  /** Begins an item of an array. */
  item() {
    if (!this.#isAfterOpening) this.word(",");
  }

  /**
   * Begins a member of an object.
   * @param {string} name
   */
  member(name) {
    this.item();
    this.string(name);
    this.word(":");
  }

  /**
   * Writes a binary field as text if it is text, because such fields often carry whole documents.
   * @param {Bytes} bytes
   */
  bytes(bytes) {
    const text = decodeAny(bytes);
    const isText = bytes.length <= ID_BYTES_MAX ? text.encoding === "UTF-8" && isPlain(text) : isPlausible(text);
    this.string(isText && !foreignFormat(bytes) ? text.chars : `0x${hex(bytes)}`);
  }
}
