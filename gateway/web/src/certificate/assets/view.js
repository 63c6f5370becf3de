// Displays what was checked.
//
// `signedPart` has the words and the markup of `signed.rs`, which writes the same for readers without scripts. Change both together.

import { element, saveButton, visible } from "./elements.js";
import { recordsPart } from "./records.js";
import { registryFor } from "./schemas.js";
import { inOrder } from "./times.js";
import { joined, utf8 } from "./wire.js";

/** @import { Batch, Checked } from "./check.js" */
/** @import { Manifest } from "./content.js" */
/** @import { Child } from "./elements.js" */
/** @import { Registry } from "./reading/registry.js" */
/** @import { Room } from "./records.js" */
/** @import { Party } from "./roots.js" */
/** @import { Certificate } from "./schemas.js" */

/**
 * Who signed, and for what.
 * @param {Certificate} certificate
 * @param {Room} room
 */
export function signedPart(certificate, room) {
  const { parties, batches, marks, schemas } = certificate;
  /** @type {Map<string, Registry>} A sender's batches share one, so that each schema is parsed once. */
  const registries = new Map();
  const registryOf = (/** @type {Batch} */ batch) => {
    const registry = registries.get(batch.sender) ?? registryFor(certificate, batch);
    registries.set(batch.sender, registry);
    return registry;
  };
  const batchPart = (/** @type {Batch} */ batch) =>
    element(
      "article",
      element("ul.statements", statements(batch).map(([tone, sentence]) => element(`li.${tone}`, sentence))),
      batch.file && filePart(batch.file),
      batch.records && recordsPart(batch, marks, registryOf(batch), room),
    );
  return [
    element("h2", "Who"),
    element("div.parties", parties.map((party) => partyPart(party, batches))),
    element("p.note", "Anybody can claim a name. Compare each fingerprint with the one in your contract."),
    element("h2", "What"),
    ...batches.map(batchPart),
    ...[...new Set(schemas.map(({ org }) => org))].map((org) => schemasPart(org, schemas.filter((schema) => schema.org === org))),
  ];
}

/**
 * Whether an organisation has signed for all of a batch as it is shown, or for the whole of its file.
 * @param {Batch} batch
 * @param {string} org
 */
export function hasSignedForAll(batch, org) {
  return batch.receivers().includes(org) && receiverStatement(batch, org)[0] === "good";
}

/** @param {Batch} batch */
export function isAborted(batch) {
  return batch.leavesOf("expired").length > 0 || batch.leavesOf("marker").some((it) => it.isRejected || !("commits" in it.entry && it.entry.commits));
}

/** @type {(org: string, schemas: Certificate["schemas"]) => HTMLElement} */
function schemasPart(org, schemas) {
  const lines = joined(schemas.flatMap(({ bytes }) => [bytes, utf8("\n")]));
  const ids = schemas.map(({ stored }) => stored.id).join(", ");
  const sentence = `This file carries ${schemas.length === 1 ? "schema" : "schemas"} ${ids}, which ${org} signed for this topic.`;
  return element("p.note.schemas", sentence, saveButton("Save the schemas", "schemas.jsonl", lines));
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
  if (batch.isRewritten() && batch.chosenFrom === null) all.push(["caution", `${sender} has since removed records from the batch, and signed what is left.`]);

  for (const org of batch.receivers()) {
    all.push(receiverStatement(batch, org));
    if (send.isSealed && !batch.hasRead(org)) {
      all.push(["caution", `The batch was encrypted. ${org} signed only for the ciphertext, which does not show that it could read it.`]);
    }
  }
  if (batch.receivers().length === 0) all.push(["caution", "No receiver has signed here. This shows sending only."]);

  if (isAborted(batch)) {
    all.push(["caution", "The batch is part of a transaction that was ABORTED, so applications should ignore it."]);
  } else if (batch.leavesOf("marker").length > 0) {
    all.push(["good", `${sender} signed that the batch's transaction is committed.`]);
  } else if (send.txn !== null) {
    all.push(["caution", "The batch is part of a transaction whose commit is not shown. It may have been aborted."]);
  }
  if (batch.unreadable !== null) {
    all.push(["caution", `The content in this file is what was signed, but this page cannot display it: ${batch.unreadable}. The command does.`]);
  }
  return all;
}

/** @type {(batch: Batch, org: string) => ["good" | "caution", string]} */
function receiverStatement(batch, org) {
  const hasRead = batch.hasRead(org);
  const alone = `That rests on its key and that of ${batch.sender} alone.`;
  const sendersWord = `That it had the content below rests on the word of ${batch.sender}.`;
  switch (batch.signedFor(org)) {
    case "records":
      return ["good", `${org} signed that it received exactly this content. ${alone}`];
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
        inOrder([...leaves]).map(({ leaf, timeMs }) => row(timeMs, `${leaf.signer.org} ${leaf.deed}.`)),
        countersignatures.map(({ org, timeMs }) => row(timeMs, `${org} witnessed this.`)),
      ),
    ),
  ]);
}
