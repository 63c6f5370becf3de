// Displays what was checked. Others' text only ever becomes a text node.
//
// `signedPart` has the words and the markup of `signed.rs`, which writes the same for readers without scripts. Change both together.

import { decodeText, hex } from "./wire.js";

/** @import { Batch, Checked } from "./check.js" */
/** @import { KafkaRecord, Manifest } from "./content.js" */
/** @import { Party } from "./roots.js" */
/** @import { Bytes } from "./wire.js" */

/** @typedef {Node | string | false | null} Child */
/** @typedef {{ records: number, headers: number, characters: number, lines: number }} Room */
/** @typedef {{ marked: Room, others: Room }} Rooms */

/** @type {Rooms} What fits on a sheet. */
export const BRIEF = {
  marked: { records: 10, headers: 4, characters: 600, lines: 8 },
  others: { records: 2, headers: 0, characters: 80, lines: 1 },
};
const WHOLE = { records: Infinity, headers: Infinity, characters: Infinity, lines: Infinity };
/** @type {Rooms} */
export const FULL = { marked: WHOLE, others: WHOLE };

const BINARY = /[^\P{Cc}\t\n\r]/u;
/** Characters that are invisible, or reorder the text around them. */
const HIDDEN = /[^\P{Cc}\t\n]|[\u00ad\u061c\u200b\u200e\u200f\u2028-\u202e\u2060-\u2069\ufeff]/gu;

/**
 * @param {string} selector A tag's name, and its classes after dots.
 * @param {(Child | Child[])[]} children
 */
export function element(selector, ...children) {
  const [name, ...classes] = selector.split(".");
  const made = document.createElement(name);
  made.classList.add(...classes);
  for (const child of children.flat()) if (child) made.append(child);
  return made;
}

/** @param {string} text */
export function visible(text) {
  const code = (/** @type {string} */ it) => `[U+${it.charCodeAt(0).toString(16).toUpperCase().padStart(4, "0")}]`;
  return element("bdi", text.replaceAll("\r\n", "\n").replace(HIDDEN, code));
}

/**
 * Who signed, and for what.
 * @param {Checked} checked
 * @param {Rooms} rooms
 */
export function signedPart({ parties, batches, marks }, rooms) {
  const batchPart = (/** @type {Batch} */ batch) => {
    const isMarked = (/** @type {KafkaRecord} */ { offset }) =>
      marks.length === 0 ||
      marks.some(({ partition, first, last }) => [null, batch.ledger.partition].includes(partition) && first <= offset && offset <= last);
    return element(
      "article",
      element("ul.statements", statements(batch).map(([tone, sentence]) => element(`li.${tone}`, sentence))),
      batch.file && filePart(batch.file),
      batch.records && recordsPart(batch.records, isMarked, rooms),
    );
  };
  return [
    element("h2", "Who"),
    element("div.parties", parties.map((party) => partyPart(party, batches))),
    element("p.note", "Anybody can claim a name. Compare each fingerprint with the one in your contract."),
    element("h2", "What"),
    ...batches.map(batchPart),
  ];
}

/**
 * @param {Party} party
 * @param {Batch[]} batches
 */
function partyPart({ org, card, fingerprints }, batches) {
  const sends = batches.some(({ sender }) => sender === org);
  const receives = batches.some((batch) => batch.receivers().includes(org));
  const grouped = (/** @type {string} */ digits) => digits.replace(/(.{8})(?=.)/g, "$1 ");
  return element(
    "div.party",
    element("p.label", sends && receives ? "Sender and receiver" : sends ? "Sender" : "Receiver"),
    element("h3", visible(card?.legalName ?? org)),
    card && element("p", visible(card.address)),
    card && card.registerNumber !== "" && element("p", "Register number: ", visible(card.registerNumber)),
    element("p.note", card ? `Called ${org} below. These details are its own statement.` : `${org} has not stated a legal name.`),
    [...fingerprints].reverse().flatMap((digits, age) => [
      element("p.label", age === 0 ? "Fingerprint of its root key" : "Of an earlier root key"),
      element("p.fingerprint", grouped(digits)),
    ]),
  );
}

/**
 * @param {Batch} batch
 * @returns {["good" | "caution", string][]}
 */
function statements(batch) {
  const { sender, ledger, send } = batch;
  const what = batch.file ? "the file below" : batch.commitment ? "the content below" : "a batch, whose content is not shown,";
  /** @type {ReturnType<typeof statements>} */
  const all = [["good", `${sender} signed that it sent ${what} on the topic ${ledger.topic}, which belongs to ${ledger.owner}.`]];
  if (batch.isRewritten()) all.push(["caution", `${sender} has since removed records from the batch, and signed what is left.`]);

  for (const org of batch.receivers()) {
    const hasRead = batch.leavesOf("checked").some(({ signer }) => signer.org === org);
    all.push(receiverStatement(batch, org, hasRead));
    if (send.isSealed && !hasRead) {
      all.push(["caution", `The batch was encrypted. ${org} signed only for the ciphertext, which does not show that it could read it.`]);
    }
  }
  if (batch.receivers().length === 0) all.push(["caution", "No receiver has signed here. This shows sending only."]);

  const ends = [...batch.leavesOf("marker"), ...batch.leavesOf("expired")];
  if (ends.some(({ entry, isRejected }) => entry.kind !== "marker" || !entry.commits || isRejected)) {
    all.push(["caution", "The batch is part of a transaction that was ABORTED, so applications should ignore it."]);
  } else if (ends.length > 0) {
    all.push(["good", `${sender} signed that the batch's transaction is committed.`]);
  } else if (send.txn !== null) {
    all.push(["caution", "The batch is part of a transaction whose commit is not shown. It may have been aborted."]);
  }
  if (batch.unreadable !== null) {
    all.push(["caution", `The content matches, but cannot be displayed: ${batch.unreadable}. The command displays it.`]);
  }
  return all;
}

/** @type {(batch: Batch, org: string, hasRead: boolean) => ["good" | "caution", string]} */
function receiverStatement(batch, org, hasRead) {
  const alone = `That rests on its key and that of ${batch.sender} alone.`;
  const sendersWord = `That it had the content below rests on the word of ${batch.sender}.`;
  switch (batch.signedFor(org)) {
    case "shown":
      if (hasRead) return ["good", `${org} signed that it received the whole file, with exactly this size and hash. ${alone}`];
      if (batch.send.piece === "manifest") return ["caution", `${org} signed for the file's description, not for the whole file.`];
      if (batch.send.isSealed) return ["good", `${org} signed that it received this content in encrypted form. ${alone}`];
      return ["good", `${org} signed that it received exactly this content. ${alone}`];
    case "original":
      return ["caution", `${org} signed for the batch as it was first sent. ${sendersWord}`];
    case "other":
      return ["caution", `${org} signed for another version of the batch, from which records had been removed.`];
    case "offsets":
      return [
        "caution",
        `${org} signed ${hasRead ? "for a whole file, but under older rules" : "under older rules, and"} only for offsets, which are ` +
          "positions in the topic. What these held rests on those who sequenced and witnessed it.",
      ];
  }
}

/** @param {Manifest} file */
function filePart({ name, size, sha256, metadata }) {
  const row = (/** @type {Child} */ label, /** @type {Child} */ value) => element("tr", element("th", label), element("td", value));
  const names = Object.keys(metadata).sort();
  return element(
    "table.file",
    element(
      "tbody",
      row("File", visible(name)),
      row("Size", `${size} bytes`),
      row("SHA-256", element("span.fingerprint", sha256)),
      names.map((key) => row("Metadata", element("span", visible(key), ": ", visible(metadata[key])))),
    ),
  );
}

/**
 * @param {KafkaRecord[]} records
 * @param {(record: KafkaRecord) => boolean} isMarked
 * @param {Rooms} rooms
 */
function recordsPart(records, isMarked, rooms) {
  const counts = { marked: 0, others: 0 };
  const rows = records.flatMap((record) => {
    const kind = isMarked(record) ? "marked" : "others";
    return ++counts[kind] <= rooms[kind].records ? [recordRow(record, kind, rooms[kind])] : [];
  });
  const head = element("tr", ["Record", "Key", "Content"].map((title) => element("th", title)));
  return element(
    "div",
    element("table.records", element("thead", head), element("tbody", rows)),
    rows.length < records.length && element("p.note.more", `The batch has ${more(records.length - rows.length, "record")}.`),
  );
}

/** @type {(record: KafkaRecord, kind: keyof Rooms, room: Room) => HTMLElement} */
function recordRow({ key, value, headers }, kind, room) {
  const short = room === WHOLE ? room : BRIEF.others;
  const header = (/** @type {KafkaRecord["headers"][number]} */ [name, value]) =>
    element("p", element("span.note", "Header "), bytesPart(name, short), ": ", bytesPart(value, short));
  return element(
    `tr.${kind}`,
    element("th", kind === "marked" ? "In question" : "Same batch"),
    element("td", bytesPart(key, short)),
    element(
      "td",
      element("p", bytesPart(value, room)),
      headers.slice(0, room.headers).map(header),
      headers.length > room.headers && element("p.note.more", more(headers.length - room.headers, "header")),
    ),
  );
}

/**
 * Text as it is, and anything else in hexadecimal.
 * @param {Bytes | null} bytes
 * @param {Room} room
 */
function bytesPart(bytes, { characters, lines }) {
  if (!bytes?.length) return element("span.note", bytes ? "empty" : "none");
  const text = decodeText(bytes);
  const isText = text !== null && !BINARY.test(text);
  const whole = isText ? text : hex(bytes.subarray(0, characters));
  const start = characters === Infinity ? whole : Array.from(whole.slice(0, 2 * characters)).slice(0, characters).join("");
  const shown = start.split("\n").slice(0, lines).join("\n");
  return element(
    "span",
    !isText && element("span.note", "binary "),
    element("span.bytes", visible(shown)),
    shown.length < (isText ? text.length : 2 * bytes.length) && element("span.note.more", ` (the start of ${bytes.length} bytes)`),
  );
}

/**
 * What the receipt says of offsets, times and witnesses, for the separate checker. None of that is checked.
 * @param {Checked} checked
 */
export function ledgerPart({ batches }) {
  const row = (/** @type {bigint} */ timeMs, /** @type {string} */ sentence) => {
    const time = new Date(Number(timeMs));
    const shown = Number.isNaN(time.getTime()) ? "an impossible time" : `${time.toISOString().slice(0, -5).replace("T", " ")} UTC`;
    return element("tr", element("th", shown), element("td", sentence));
  };
  return batches.flatMap(({ ledger, first, last, leaves, countersignatures }) => [
    element("p", `Partition ${ledger.partition}, ${first === last ? `offset ${first}` : `offsets ${first} to ${last}`}:`),
    element(
      "table.times",
      element(
        "tbody",
        [...leaves].sort((left, right) => Number(left.timeMs - right.timeMs)).map((it) => row(it.timeMs, `${it.signer.org} ${it.deed}.`)),
        countersignatures.map(({ org, timeMs }) => row(timeMs, `${org} witnessed this.`)),
      ),
    ),
  ]);
}

/**
 * `1 more record`, `1,204 more records`.
 * @param {number} count
 * @param {string} noun
 */
function more(count, noun) {
  return `${count.toLocaleString("en-GB")} more ${noun}${count === 1 ? "" : "s"}`;
}
