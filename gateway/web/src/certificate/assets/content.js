// A batch's commitment, its records, and the manifest of a file.

import { unpack } from "./codecs.js";
import { PLAIN_BYTES_MAX, TooLarge } from "./output.js";
import { Invalid, Reader, Unchecked, bigEndian, decodeText, demand, joined, tagged } from "./wire.js";

/** @import { Chosen, Opening } from "./receipt.js" */
/** @import { Bytes } from "./wire.js" */

/** @typedef {{ offset: bigint, key: Bytes | null, value: Bytes | null, headers: [Bytes | null, Bytes | null][] }} KafkaRecord */
/** @typedef {{ name: string, size: number, sha256: string, metadata: Record<string, string> }} Manifest */

/** Records and headers, of all batches together. */
const ITEMS_MAX = 100_000;

/**
 * A sealed batch is encrypted again for this.
 * @param {Opening} opening
 */
export async function commitmentOf({ salt, dataKey, batch }) {
  let payload = batch;
  if (dataKey) {
    const key = await crypto.subtle.importKey("raw", dataKey, "AES-GCM", false, ["encrypt"]);
    const sealed = await crypto.subtle.encrypt({ name: "AES-GCM", iv: new Uint8Array(12) }, key, batch);
    payload = joined([await tagged("waybill-data-key-v1", dataKey), new Uint8Array(sealed)]);
  }
  return tagged("waybill-batch-v1", bigEndian(payload.length, 8), payload, salt);
}

/** Reads the batches of one certificate, which share the limits. */
export class RecordReader {
  #bytesLeft = PLAIN_BYTES_MAX;
  #itemsLeft = ITEMS_MAX;

  /**
   * @param {Bytes} batch
   * @param {{ first: bigint, last: bigint }} offsets
   * @returns {Promise<KafkaRecord[]>}
   */
  async read(batch, { first, last }) {
    const data = new Reader(batch);
    data.take(8 + 4 + 4); // Base offset, length and leader epoch.
    data.tag(2);
    data.take(4); // CRC.
    const codec = data.u16() & 7;
    data.take(4 + 8 + 8 + 14); // Last delta, timestamps and producer.
    const count = this.#counted(data.u32());

    // A batch that exceeds the limit uses it up, so that many such batches take no longer than one.
    const plain = await unpack(codec, data.take(data.left()), this.#bytesLeft).catch((error) => {
      if (error instanceof TooLarge) this.#bytesLeft = 0;
      throw error;
    });
    this.#bytesLeft -= plain.length;

    const all = new Reader(plain);
    const records = all.list(() => this.#record(new Reader(all.take(zigzag(all))), first), count);
    all.finish();
    const ascend = records.every(({ offset }, index) => first <= offset && offset < (records[index + 1]?.offset ?? last + 1n));
    demand(ascend, "its records are out of order");
    return records;
  }

  /**
   * Counts records that were chosen from a batch, and need no decompression.
   * @param {Chosen} chosen
   */
  admit({ records }) {
    this.#counted(records.reduce((items, { parts }) => items + 1 + parts.headers.length, 0));
  }

  /** @param {number} count */
  #counted(count) {
    demand(count >= 0, "a count is negative");
    if (count > this.#itemsLeft) throw new Unchecked(`this page reads no more than ${ITEMS_MAX} records and headers`);
    this.#itemsLeft -= count;
    return count;
  }

  /** @type {(data: Reader, baseOffset: bigint) => KafkaRecord} */
  #record(data, baseOffset) {
    const part = () => {
      const length = zigzag(data);
      return length === -1 ? null : data.take(length);
    };
    data.u8(); // Attributes.
    data.varint(); // Timestamp.
    const record = {
      offset: baseOffset + BigInt(zigzag(data)),
      key: part(),
      value: part(),
      headers: data.list(() => /** @type {[Bytes | null, Bytes | null]} */ ([part(), part()]), this.#counted(zigzag(data))),
    };
    data.finish();
    return record;
  }
}

/** @param {Reader} data */
function zigzag(data) {
  const number = data.varint();
  return number % 2 === 0 ? number / 2 : -(number + 1) / 2;
}

/**
 * @param {KafkaRecord[]} records
 * @returns {Manifest}
 */
export function readManifest(records) {
  const notManifest = "it is not a file's manifest";
  const [record] = records;
  demand(records.length === 1 && record.key && record.value && record.headers.length === 0, notManifest);
  let file;
  try {
    file = JSON.parse(decodeText(record.value) ?? "");
  } catch {
    throw new Invalid(notManifest);
  }
  const { name, size, sha256, metadata } = file ?? {};
  demand(typeof name === "string" && name === decodeText(record.key), notManifest);
  demand(Number.isSafeInteger(size) && size >= 0 && typeof sha256 === "string" && /^[0-9a-f]{64}$/.test(sha256), notManifest);
  demand(metadata instanceof Object && Object.values(metadata).every((value) => typeof value === "string"), notManifest);
  return { name, size, sha256, metadata };
}
