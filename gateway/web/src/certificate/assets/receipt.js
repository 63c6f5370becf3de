// Finds a certificate's receipt and context, and parses them. Nothing here is verified yet, apart from the checksums.

import { readPlaced } from "./entries.js";
import { Invalid, Reader, Unchecked, decodeText, demand, joined, same, tagged } from "./wire.js";

/** @import { Bytes } from "./wire.js" */

/** @typedef {ReturnType<typeof readExtract>} Extract */
/** @typedef {ReturnType<typeof readOpening>} Opening */
/** @typedef {ReturnType<typeof readChosen>} Chosen */
/** @typedef {ReturnType<typeof readSection>} Section */
/** @typedef {ReturnType<typeof readHead>} Head */
/** @typedef {ReturnType<typeof readContext>} Context */
/** @typedef {ReturnType<typeof blocks>} Blocks */

/** Several times what the command writes, so that a certificate may also come in UTF-16. */
const CERTIFICATE_BYTES_MAX = 64 << 20;

/**
 * The blocks of data in a certificate's file. The file is searched as text, and never given to an HTML parser.
 * @param {Blob} file
 */
export async function blocksOfFile(file) {
  if (file.size > CERTIFICATE_BYTES_MAX) throw new Unchecked("this file is larger than any certificate");
  const bytes = new Uint8Array(await file.arrayBuffer());
  const isLittle = bytes[0] === 0xff || bytes[1] === 0;
  const isBig = bytes[0] === 0xfe || bytes[0] === 0;
  const text = new TextDecoder(isLittle ? "utf-16le" : isBig ? "utf-16be" : "utf-8").decode(bytes);
  if (text.startsWith("waybill-receipt@")) {
    throw new Unchecked("this is a plain receipt. `waybill receipt certificate` makes a certificate of it");
  }
  const found = (/** @type {string} */ name) => text.split(`id="waybill-${name}">`, 3).slice(1);
  if (found("receipt").length === 0) throw new Unchecked("this file is not a Waybill certificate");
  return blocks((name) => found(name).map((rest) => rest.split("<", 1)[0]));
}

/** @param {(name: string) => string[]} find The Base64 of every block with this name. */
export function blocks(find) {
  const block = (/** @type {string} */ name) => {
    const found = find(name);
    demand(found.length === 1, `it has ${found.length === 0 ? "no" : "more than one"} ${name}`);
    try {
      const binary = atob(found[0]);
      return new Uint8Array(binary.length).map((_, index) => binary.charCodeAt(index));
    } catch {
      throw new Invalid(`its ${name} is damaged`);
    }
  };
  return { receipt: block("receipt"), context: block("context"), schemas: find("schemas").length > 0 ? block("schemas") : null };
}

/** @param {Bytes} bytes */
export function readContext(bytes) {
  const data = new Reader(bytes);
  const context = {
    genesis: data.blob(),
    consents: data.list(() => readConsent(data)),
    firstBodies: data.list(() => data.blob()),
    marks: data.list(() => ({ partition: data.bool() ? data.u32() : null, ...data.range() })),
  };
  data.finish();
  return context;
}

/**
 * The bodies of the frames of format 2, 3 or 4, without the empty one at the end.
 * @param {Bytes} receipt
 */
export async function readFrames(receipt) {
  const data = new Reader(receipt);
  const format = /^waybill-receipt@v([234])\n$/.exec(decodeText(data.take(19)) ?? "");
  demand(format, "its receipt is of an unknown format");
  const frames = [];
  let checksum = new Uint8Array(8);
  for (;;) {
    const body = data.blob();
    checksum = (await tagged("waybill-receipt-v2", checksum, body)).subarray(0, 8);
    demand(same(checksum, data.take(8)), "its receipt was altered or damaged");
    if (body.length === 0) break;
    frames.push(new Reader(body));
  }
  data.finish();
  return { frames, format: Number(format[1]) };
}

/** @param {Reader} data */
export function readHead(data) {
  const network = data.hash();
  data.list(() => readCertified(data)); // The system ledger's steps.
  const created = readCertified(data);
  const head = { network, created, changes: data.trailing(() => readChange(data)), cards: data.trailing(() => readCard(data)) };
  data.finish();
  return head;
}

/** @param {Reader} data */
export function readSection(data) {
  const partition = data.u32();
  data.list(() => readCertified(data)); // The partition's steps.
  const section = {
    partition,
    extracts: readCertified(data),
    claims: data.list(() => ({ ...data.range(), leaves: data.list(() => data.u64()) })),
    countersignatures: data.trailing(() => readCountersignature(data)),
    inclusions: data.trailing(() => ({
      leafIndex: data.u64(),
      batches: data.list(() => ({ place: data.u32(), first: data.i64(), rewritten: data.bool() ? data.hash() : null })),
      path: data.list(() => data.hash()),
    })),
  };
  data.finish();
  return section;
}

/**
 * What a receipt with content shows of one batch: nothing, all of it or, from format 4 on, some of its records.
 * @param {Reader} data
 * @param {number} format
 */
export function readDisclosure(data, format) {
  const [nothing, batch, records] = [0, 1, 2];
  const kind = format >= 4 ? data.tag(nothing, batch, records) : data.tag(nothing, batch);
  const disclosure = { opening: kind === batch ? readOpening(data) : null, chosen: kind === records ? readChosen(data) : null };
  data.finish();
  return disclosure;
}

/** @param {Reader} data */
function readOpening(data) {
  return {
    salt: data.hash(),
    dataKey: data.bool() ? data.take(32) : null,
    batch: joined([data.blob(), new Uint8Array(data.u16()).fill(0x20), data.take(1)]),
  };
}

/** @param {Reader} data */
function readChosen(data) {
  const part = () => (data.bool() ? data.blob() : null);
  const readRecord = () => {
    const place = data.u32();
    const start = data.position;
    data.hash(); // Salt.
    const offsetDelta = data.i64();
    data.i64(); // Timestamp.
    const parts = { key: part(), value: part(), headers: data.list(() => /** @type {[Bytes, Bytes | null]} */ ([data.blob(), part()])) };
    return { place, leaf: data.since(start), offsetDelta, parts };
  };
  return { commitment: data.hash(), count: data.u32(), records: data.list(readRecord), path: data.list(() => data.hash()) };
}

/** @param {Reader} data */
export function readOrganisation(data) {
  const start = data.position;
  const org = data.org();
  data.blob(); // Its certificate authority.
  return { org, root: data.take(32), encoded: data.since(start) };
}

/** @param {Reader} data */
export function readNode(data) {
  const start = data.position;
  const node = { id: data.u32(), org: data.org(), key: data.take(32) };
  data.blob(); // Its addresses.
  if (data.bool()) data.blob();
  return { ...node, encoded: data.since(start) };
}

/**
 * The extracts. The replicas' signatures and the path to their checkpoint are left to the command.
 * @param {Reader} data
 */
function readCertified(data) {
  data.take(4 + 8 + 32 + 8 + 8 + 32 + 32);
  data.take(data.u32() * (1 + 64));
  const extracts = data.list(() => readExtract(data));
  data.take(data.u32() * 32);
  return extracts;
}

/** @param {Reader} data */
function readExtract(data) {
  data.u64(); // Height.
  const timeMs = data.u64();
  const firstLeaf = data.u64();
  const start = data.position;
  const origin = data.u32();
  data.take(8 + 8); // Incarnation and number.
  const count = data.u32();
  return {
    timeMs,
    firstLeaf,
    origin,
    count,
    /** The envelope's header between its cluster and its root. */
    header: data.since(start),
    signature: data.take(64),
    entries: data.list(() => readPlaced(data)),
    branch: data.list(() => data.hash()),
  };
}

/** @param {Reader} data */
function readChange(data) {
  const start = data.position;
  data.u64(); // Revision.
  const { org, root } = readOrganisation(data);
  const nodes = data.list(() => readNode(data));
  const fields = data.since(start);
  const [hasRole, count] = data.flagged();
  const signed = joined([fields, data.take(hasRole ? 1 : 0)]);
  return { org, root, nodes, signed, consents: data.list(() => readConsent(data), count) };
}

/** @param {Reader} data */
function readConsent(data) {
  return { org: data.org(), signature: data.take(64) };
}

/** @param {Reader} data */
function readCard(data) {
  const start = data.position;
  const org = data.org();
  data.u64(); // Revision.
  const card = { org, legalName: data.string(), address: data.string(), registerNumber: data.string(), root: data.take(32) };
  return { ...card, signed: data.since(start), signature: data.take(64) };
}

/** @param {Reader} data */
function readCountersignature(data) {
  data.u32(); // Node.
  const org = data.org();
  data.take(4); // Key id.
  const timeMs = data.u64() * 1000n;
  data.take(64);
  return { org, timeMs };
}
