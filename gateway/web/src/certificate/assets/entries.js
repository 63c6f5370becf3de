// Ledger entries. Those that the checker does not interpret are only measured, since an entry does not state its length.

import { Invalid } from "./wire.js";

/** @import { Bytes, Reader } from "./wire.js" */

/** @typedef {{ first: bigint, last: bigint }} Offsets */
/**
 * @typedef {object} Send
 * @property {"send"} kind
 * @property {Bytes} commitment
 * @property {number} recordCount
 * @property {boolean} isSealed
 * @property {"note" | "chunk" | "manifest" | null} piece
 * @property {string | null} txn Its producer and number.
 */
/** @typedef {{ revision: number, count: number, root: Bytes }} Batches */
/** @typedef {{ kind: "receive", range: Offsets, batches: Batches | null }} Receive */
/** @typedef {{ kind: "rewrite", batches: { range: Offsets, after: Bytes }[] }} Rewrite */
/** @typedef {{ kind: "marker", txn: string, commits: boolean }} Marker */
/** @typedef {{ kind: "checked", range: Offsets }} FilesChecked */
/** @typedef {{ kind: "roots", digests: Bytes[] }} RecordRoots */
/** @typedef {Send | Receive | Rewrite | Marker | FilesChecked | RecordRoots | { kind: "expired" | "other" }} Entry */

const SEALED = 1 << 14;
const SYSTEM_LEDGER = "waybill-system\0\0\0\0\0\0";

/**
 * For each tag: what its signer did, and how its fields are read.
 * @type {Record<number, [string, (data: Reader) => Entry | void]>}
 */
const ENTRIES = {
  1: ["sent it", readSend],
  2: ["served it on request", skipRetrieve],
  3: ["received it", (data) => readReceive(data, false)],
  4: ["moved a consumer past it", (data) => void data.take(32 + 8)],
  5: ["refused it", (data) => void [data.org(), data.take(8 + 2)]],
  7: ["created the topic", skipTopic],
  9: ["changed the replicas", skipReconfigure],
  11: ["demanded its erasure", (data) => void [data.range(), data.blob(), data.bool()]],
  12: ["said what became of its copies", (data) => void [data.range(), data.bool() && data.blob()]],
  13: ["removed records from the batch", readRewrite],
  14: ["ended its transaction", readMarker],
  15: ["reported that its transaction had expired", readExpired],
  17: ["ended its quarantine", (data) => void [data.take(8 + 1 + 32), data.blob()]],
  20: ["disputed a receiver's signature", (data) => void [data.org(), data.range(), data.hash()]],
  22: ["claimed that it was not served in time", (data) => void data.take(16 + 8 + 8)],
  23: ["answered that claim", (data) => void [data.org(), data.range(), data.blob()]],
  35: ["took the ledger over", skipTakeover],
  41: ["dropped the file", (data) => void [data.list(() => data.i64()), data.u8(), data.bool() && skipGuard(data)]],
  42: ["checked the whole file", (data) => ({ kind: "checked", range: data.range() })],
  44: ["received it", (data) => readReceive(data, true)],
  45: ["received it again, after records were removed", (data) => readReceive(data, true)],
  46: ["signed for each of its records", readRecordRoots],
};

/**
 * An entry with its place in its envelope. `baseOffset` and `isRejected` are the ledger's word, which the entry's signer has not signed.
 * @param {Reader} data
 */
export function readPlaced(data) {
  const place = data.u32();
  const start = data.position;
  const tag = data.u8();
  if (!(tag in ENTRIES)) throw new Invalid(`it has an entry of the unknown kind ${tag}`);
  const [deed, read] = ENTRIES[tag];
  /** @type {Entry} */
  const entry = read(data) ?? { kind: "other" };
  const leaf = data.since(start);

  const [appended, duplicate, recorded, rejected, reconfigured] = [1, 2, 3, 4, 5];
  const outcome = data.tag(appended, duplicate, recorded, rejected, reconfigured);
  const offset = outcome === appended || outcome === duplicate ? data.i64() : null;
  if (outcome === rejected) data.u16();
  return { place, leaf, entry, deed, baseOffset: outcome === appended ? offset : null, isRejected: outcome === rejected };
}

/** @type {(data: Reader) => Send} */
function readSend(data) {
  data.take(4); // Connector.
  const commitment = data.hash();
  data.take(4); // Size.
  const recordCount = data.u32();
  const isSealed = (data.u16() & SEALED) !== 0;
  data.take(8 + 8); // Timestamps.
  const kind = data.u8();
  if (kind & 0x80) {
    data.take(32 + 1 + 32); // Contract, runtime and principal.
    if (data.bool()) data.hash();
  }
  const piece = kind & 0x40 ? readPiece(data) : null;
  let txn = null;
  if (kind & 0x3f) {
    const producer = data.i64();
    data.take(2 + 4); // Epoch and sequence.
    if ((kind & 0x3f) === 2) txn = `${producer} ${data.u64()}`;
  }
  return { kind: "send", commitment, recordCount, isSealed, piece, txn };
}

/** @param {Reader} data */
function readPiece(data) {
  if (data.bool()) data.i64();
  const piece = /** @type {const} */ (["note", "chunk", "manifest"])[data.tag(1, 2, 3) - 1];
  if (piece === "chunk") data.take(8 + 4 + 4);
  if (piece === "manifest") skipGuard(data);
  if (piece !== "note") data.bool();
  return piece;
}

/** @type {(data: Reader, hasRoot: boolean) => Receive} */
function readReceive(data, hasRoot) {
  const range = data.range();
  data.hash(); // The digest of the salts.
  return { kind: "receive", range, batches: hasRoot ? { revision: data.u32(), count: data.u32(), root: data.hash() } : null };
}

/** @type {(data: Reader) => RecordRoots} */
function readRecordRoots(data) {
  data.take(16 + 4); // Offsets and revision. Each digest names its own batch and payload.
  return { kind: "roots", digests: data.list(() => data.hash()) };
}

/** @type {(data: Reader) => Rewrite} */
function readRewrite(data) {
  data.u64(); // Height.
  const batches = data.list(() => {
    const range = data.range();
    data.hash(); // The commitment before.
    const after = data.hash();
    data.u32(); // Size.
    return { range, after };
  });
  return { kind: "rewrite", batches };
}

/** @type {(data: Reader) => Marker} */
function readMarker(data) {
  const producer = data.i64();
  data.take(2); // Epoch.
  return { kind: "marker", txn: `${producer} ${data.u64()}`, commits: data.bool() };
}

/** @type {(data: Reader) => Entry} */
function readExpired(data) {
  data.org();
  data.take(8 + 8); // Producer and number.
  return { kind: "expired" };
}

/** @param {Reader} data */
function skipGuard(data) {
  data.u16();
  if (data.bool()) data.u64();
}

/** @param {Reader} data */
function skipMember(data) {
  data.u32();
  data.org();
  data.take(32);
}

/** @param {Reader} data */
function skipRetrieve(data) {
  const [hasRequest, length] = data.flagged();
  data.take(length + 16 + (hasRequest ? 4 + 16 + 8 + 16 + 64 : 32));
}

/** @param {Reader} data */
function skipTopic(data) {
  const numbers = () => data.list(() => data.u32());
  const names = () => data.list(() => data.org());
  const settings = () => data.list(() => [data.blob(), data.blob()]);
  const policy = () => [names(), names(), settings()];
  const [create, addPartitions, publish, repeat] = [1, 3, 15, 25];
  const change = data.tag(create, addPartitions, publish, repeat);
  data.blob();
  data.take(16);
  data.list(numbers);
  policy();
  data.list(() => {
    const [hasPolicy] = data.flagged();
    data.ruled(() => skipMember(data));
    if (hasPolicy) policy();
  });
  if (change === addPartitions) data.take(8 + 8);
  if (change === publish || change === repeat) {
    data.u64();
    settings();
  }
  if (change === publish) data.list(() => [data.u32(), numbers()]);
  if (change === repeat) data.blob();
}

/** @param {Reader} data */
function skipReconfigure(data) {
  data.u32();
  data.list(() => skipMember(data));
  data.list(() => skipMember(data));
  data.list(() => data.u32());
}

/** @param {Reader} data */
function skipTakeover(data) {
  data.take(32 + 4); // Cluster and epoch.
  skipMember(data);
  data.u64();
  const isOfSystem = String.fromCharCode(...data.take(20)) === SYSTEM_LEDGER;
  data.take(8 + 32 + 32 + 8 + 8 + 8 + 32); // The rest of the last block's header.
  const [hasOptions, count] = data.flagged();
  data.list(() => data.org(), count);
  if (hasOptions) {
    data.u32();
    if (data.bool()) data.u64();
  }
  data.take(32 + 64); // The root and its signature.
  if (isOfSystem) data.list(() => [data.org(), data.take(32 + 64)]);
}
