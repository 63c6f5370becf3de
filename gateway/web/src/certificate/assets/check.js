// Checks who signed for which bytes. It does not check a ledger: offsets, order, times and witnesses are left to the command.
//
//   root -> node's key -> envelope -> Send -> commitment -> batch
//   root -> node's key -> envelope -> Receive -> Merkle root -> the same commitment

import { checkChosen } from "./chosen.js";
import { RecordReader, commitmentOf, readManifest } from "./content.js";
import { readContext, readDisclosure, readFrames, readHead, readSection } from "./receipt.js";
import { Keyring } from "./roots.js";
import { Invalid, Reader, Unchecked, bigEndian, demand, joined, merkleRoot, same, tagged, utf8 } from "./wire.js";

/** @import { KafkaRecord, Manifest } from "./content.js" */
/** @import { Offsets, Send } from "./entries.js" */
/** @import { Chosen, Context, Extract, Opening, Section } from "./receipt.js" */
/** @import { Signer } from "./roots.js" */
/** @import { Bytes } from "./wire.js" */

/** @typedef {Extract["entries"][number] & { signer: Signer, timeMs: bigint }} Leaf An entry whose signature is checked. */
/** @typedef {{ topic: string, topicId: Bytes, owner: string, partition: number, cluster: Bytes }} Ledger */
/** @typedef {Awaited<ReturnType<typeof check>>} Checked */

/** No less than the command writes. */
const BATCHES_MAX = 200;
const MARKS_MAX = 256;

/** One batch, with all that is signed about it. */
export class Batch {
  /** @type {Offsets[]} The offsets that the receipt is about. */
  claims = [];
  /** @type {Set<Leaf>} */
  leaves = new Set();
  /** @type {Map<Leaf, Bytes>} The commitment that each Receive with a root has signed. */
  received = new Map();
  /** @type {Bytes | null} That of the content, if the receipt has any. */
  commitment = null;
  /** @type {KafkaRecord[] | null} */
  records = null;
  /** @type {number | null} How many records the batch has, if the receipt has only some of them. */
  chosenFrom = null;
  /** @type {Manifest | null} */
  file = null;
  /** @type {string | null} Why content that matches its commitment cannot be displayed. */
  unreadable = null;

  /**
   * @param {Ledger} ledger
   * @param {Leaf} sent
   * @param {Section["countersignatures"]} countersignatures Not checked.
   */
  constructor(ledger, sent, countersignatures) {
    demand(sent.entry.kind === "send" && sent.baseOffset !== null, "the evidence of a batch does not begin with its sender's");
    this.ledger = ledger;
    this.sent = sent;
    /** @type {Send} */
    this.send = sent.entry;
    this.sender = sent.signer.org;
    this.first = sent.baseOffset;
    this.last = sent.baseOffset + BigInt(sent.entry.recordCount) - 1n;
    this.countersignatures = countersignatures;
  }

  /**
   * @param {Offsets} claim
   * @param {Leaf[]} leaves
   */
  add(claim, leaves) {
    const covers = (/** @type {Offsets} */ { first, last }) => first <= claim.first && claim.last <= last;
    demand(claim.first <= claim.last && covers(this), "it claims offsets outside their batch");
    for (const leaf of leaves) {
      const { entry, signer } = leaf;
      const isSenders = signer.org === this.sender;
      if (entry.kind === "send") demand(leaf === this.sent, "a batch has two senders");
      if (entry.kind === "receive" || entry.kind === "checked") demand(covers(entry.range), `${signer.org} signed for other offsets`);
      if (entry.kind === "checked") demand(this.send.piece === "manifest", "the check of a file is claimed for something else");
      if (entry.kind === "rewrite") demand(isSenders, "a batch is rewritten by another than its sender");
      if (entry.kind === "marker") demand(isSenders && entry.txn === this.send.txn, "it shows the end of another transaction");
      this.leaves.add(leaf);
    }
    this.claims.push(claim);
  }

  /**
   * The commitment is checked first, so that nothing is decompressed that no sender has signed.
   * @param {Opening} opening
   * @param {RecordReader} reader
   */
  async open(opening, reader) {
    demand(this.send.isSealed === (opening.dataKey !== null), `its content is not what ${this.sender} signed`);
    this.#acceptCommitment(await commitmentOf(opening));
    try {
      const records = await reader.read(opening.batch, this);
      if (this.send.piece === "manifest") this.file = readManifest(records);
      else this.records = records.filter(({ offset }) => this.claims.some(({ first, last }) => first <= offset && offset <= last));
    } catch (error) {
      if (!(error instanceof Unchecked)) throw error;
      this.unreadable = error.message;
    }
  }

  /**
   * @param {Chosen} chosen
   * @param {RecordReader} reader
   */
  async choose(chosen, reader) {
    reader.admit(chosen);
    this.#acceptCommitment(chosen.commitment);
    this.records = await checkChosen(chosen, this);
    this.chosenFrom = chosen.count;
  }

  /** @param {Bytes} commitment It must be that of the batch as it was sent, or as its sender has rewritten it. */
  #acceptCommitment(commitment) {
    const rewrites = [...this.leaves].flatMap(({ entry }) => (entry.kind === "rewrite" && !this.send.piece ? entry.batches : []));
    const own = rewrites.filter(({ range }) => range.first === this.first && range.last === this.last);
    const isSigned = [this.send.commitment, ...own.map(({ after }) => after)].some((signed) => same(signed, commitment));
    demand(isSigned, `its content is not what ${this.sender} signed`);
    this.commitment = commitment;
  }

  /**
   * The batch's sender and offsets with one of its commitments, which is how a root names a batch.
   * @param {Bytes} commitment
   */
  encodedWith(commitment) {
    const sender = utf8(this.sender);
    return joined([bigEndian(sender.length, 4), sender, bigEndian(this.first, 8), bigEndian(this.last, 8), commitment]);
  }

  /** @param {Leaf["entry"]["kind"]} kind */
  leavesOf(kind) {
    return [...this.leaves].filter(({ entry }) => entry.kind === kind);
  }

  /** Those that have signed for it in any way, by name. */
  receivers() {
    return [...new Set([...this.leavesOf("receive"), ...this.leavesOf("checked")].map(({ signer }) => signer.org))].sort();
  }

  /**
   * Whether a receiver has signed something that needs the plain content: the check of a file, or a root over the records.
   * @param {string} org
   */
  hasRead(org) {
    return this.chosenFrom !== null || this.leavesOf("checked").some(({ signer }) => signer.org === org);
  }

  isRewritten() {
    return this.commitment !== null && !same(this.commitment, this.send.commitment);
  }

  /**
   * What a receiver has signed for: the records or the bytes that are shown, the batch before or after another rewrite, or only offsets.
   * @param {string} org
   */
  signedFor(org) {
    if (this.chosenFrom !== null) return "records";
    const signed = [...this.received].filter(([{ signer }]) => signer.org === org).map(([, commitment]) => commitment);
    if (signed.some((commitment) => same(commitment, this.commitment ?? this.send.commitment))) return "shown";
    if (signed.some((commitment) => same(commitment, this.send.commitment))) return "original";
    return signed.length > 0 ? "other" : "offsets";
  }
}

/**
 * Throws `Invalid` or `Unchecked` unless all of it holds.
 * @param {{ receipt: Bytes, context: Bytes }} blocks
 * @param {Context} context
 */
export async function check(blocks, context = readContext(blocks.context)) {
  if (!globalThis.crypto?.subtle) {
    throw new Unchecked("browsers check signatures only in a saved file or over HTTPS. Save this page, and open the file");
  }
  demand(context.marks.length <= MARKS_MAX, "it marks more records than a certificate can");
  const { frames, format } = await readFrames(blocks.receipt);
  frames.reverse();
  const nextFrame = () => frames.pop() ?? new Reader(new Uint8Array(0));
  const head = readHead(nextFrame());
  const keyring = await Keyring.of(context, head);
  const ledgers = await Promise.all(context.firstBodies.map((body) => ledgerOf(body, head.network)));

  const reader = new RecordReader();
  /** @type {Batch[]} */
  const batches = [];
  do {
    const section = readSection(nextFrame());
    const ledger = ledgers.find(({ partition }) => partition === section.partition);
    demand(ledger, "it does not say which topic it is about");
    const leaves = await signedLeaves(section.extracts, ledger, keyring);
    for (const batch of await batchesOf(section, ledger, leaves)) {
      if (batches.push(batch) > BATCHES_MAX) throw new Unchecked("it has more batches than a certificate can");
      const disclosure = format >= 3 ? readDisclosure(nextFrame(), format) : null;
      if (disclosure?.opening) await batch.open(disclosure.opening, reader);
      if (disclosure?.chosen) await batch.choose(disclosure.chosen, reader);
    }
  } while (frames.length > 0);

  const signers = batches.flatMap((batch) => [...batch.leaves].map(({ signer }) => signer));
  const names = new Set([...batches.map(({ sender }) => sender), ...batches.flatMap((batch) => batch.receivers())]);
  const parties = await Promise.all([...names].map((org) => keyring.party(org, signers)));
  return { batches, parties, marks: context.marks, context, head, keyring };
}

/**
 * A ledger's first body has its topic's name. It proves itself, since every envelope signs the cluster that it hashes to.
 * @param {Bytes} body
 * @param {Bytes} network
 * @returns {Promise<Ledger>}
 */
async function ledgerOf(body, network) {
  const data = new Reader(body);
  data.take(8 + 1 + 1 + 4); // Time, two flags and version.
  const id = data.take(20);
  const cluster = await tagged("waybill-cluster-v1", network, id, await tagged("waybill-body-v1", body));
  return { topic: data.string(), topicId: id.subarray(0, 16), owner: data.org(), partition: new Reader(id.subarray(16)).u32(), cluster };
}

/**
 * @param {Extract[]} extracts
 * @param {Ledger} ledger
 * @param {Keyring} keyring
 */
export async function signedLeaves(extracts, { cluster }, keyring) {
  /** @type {Map<bigint, Leaf>} */
  const leaves = new Map();
  for (const { timeMs, firstLeaf, origin, count, header, signature, entries, branch } of extracts) {
    const envelope = joined([utf8("waybill-envelope-v1\0"), cluster, header, await merkleRoot(entries, count, branch)]);
    const signer = await keyring.signer(origin, envelope, signature);
    for (const placed of entries) leaves.set(firstLeaf + BigInt(placed.place), { ...placed, signer, timeMs });
  }
  return leaves;
}

/**
 * @param {Section} section
 * @param {Ledger} ledger
 * @param {Map<bigint, Leaf>} leaves
 */
async function batchesOf({ claims, inclusions, countersignatures }, ledger, leaves) {
  const leafAt = (/** @type {bigint} */ index) => {
    const leaf = leaves.get(index);
    if (!leaf) throw new Invalid("an entry is missing");
    return leaf;
  };
  demand(claims.length > 0 && claims.length <= 256, "a section has no claims, or too many");
  /** @type {Batch[]} */
  const batches = [];
  for (const claim of claims) {
    const sent = leafAt(claim.leaves[0]);
    if (batches.at(-1)?.sent !== sent) batches.push(new Batch(ledger, sent, countersignatures));
    batches[batches.length - 1].add(claim, claim.leaves.map(leafAt));
  }

  for (const inclusion of inclusions) {
    const leaf = leafAt(inclusion.leafIndex);
    const signed = leaf.entry.kind === "receive" ? leaf.entry.batches : null;
    const otherContent = `${leaf.signer.org} did not sign for this content`;
    demand(signed, otherContent);
    const treeLeaves = inclusion.batches.map(({ place, first, rewritten }) => {
      const batch = batches.find((batch) => batch.first === first && batch.leaves.has(leaf));
      demand(batch && signed.revision > 0 === (rewritten !== null), otherContent);
      const commitment = rewritten ?? batch.send.commitment;
      batch.received.set(leaf, commitment);
      return { place, leaf: batch.encodedWith(commitment) };
    });
    demand(same(await merkleRoot(treeLeaves, signed.count, inclusion.path), signed.root), otherContent);
  }
  for (const batch of batches) {
    const unproved = batch.leavesOf("receive").find((it) => it.entry.kind === "receive" && it.entry.batches && !batch.received.has(it));
    demand(!unproved, `it does not show that ${unproved?.signer.org} signed for this content`);
  }
  return batches;
}
