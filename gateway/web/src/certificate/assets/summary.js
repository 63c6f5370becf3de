// The sentence with which a certificate begins. `summary.rs` writes the same for readers without scripts. Change both together.

import { counted, element, visible } from "./elements.js";
import { dateText } from "./reading/numbers.js";
import { readPart } from "./reading/reading.js";
import { markedIn, partOf } from "./records.js";
import { registryFor } from "./schemas.js";
import { hasSignedForAll, isAborted } from "./view.js";

/** @import { Batch } from "./check.js" */
/** @import { Child } from "./elements.js" */
/** @import { Certificate } from "./schemas.js" */

const MONTHS = ["January", "February", "March", "April", "May", "June", "July", "August", "September", "October", "November", "December"];
/** A longer key would hide the rest of the sentence. */
const KEY_CHARS_MAX = 64;

/** @param {Certificate} certificate */
export function summaryPart(certificate) {
  const { batches } = certificate;
  const areUnsigned = (/** @type {Batch[]} */ some) => some.every((batch) => batch.receivers().length === 0);
  const isUnsigned = areUnsigned(batches);
  const clauses = [...new Set(batches.map(({ sender }) => sender))].flatMap((sender, index) => {
    const own = batches.filter((batch) => batch.sender === sender);
    return [index > 0 && ", and ", ...clause(own, certificate), !isUnsigned && areUnsigned(own) && ", for which nobody has signed"];
  });
  const unsigned = isUnsigned && [element("strong", "Nobody has signed for receipt here"), ": this shows only that "];
  return [element("p.sentence", unsigned, ...clauses, "."), element("p.note", "The day is in UTC and comes from the ledger, which no browser checks.")];
}

/**
 * Says what became of one sender's batches.
 * @param {Batch[]} batches
 * @param {Certificate} certificate
 * @returns {(Child | Child[])[]}
 */
function clause(batches, certificate) {
  const { parties } = certificate;
  const named = (/** @type {string[]} */ orgs) =>
    listed([...new Set(orgs)].map((org) => element("strong", visible(parties.find((party) => party.org === org)?.card?.legalName ?? org))));
  const sender = named([batches[0].sender]);
  const signers = batches.flatMap((batch) => batch.receivers());
  const receivers = [...new Set(signers)].filter((org) => batches.every((batch) => hasSignedForAll(batch, org)));
  const signedMs = receivers.flatMap((org) => batches.map((batch) => firstSignedMs(batch, org)));
  const when = days([...batches.map(({ sent }) => sent.timeMs), ...signedMs]);
  const aborted = batches.some(isAborted) && `, ${batches.every(isAborted) ? "" : "partly "}in a transaction that was ABORTED`;
  const what = subject(batches, certificate);
  if (receivers.length === 0) {
    const doubt = signers.length > 0 && [", but the signatures of ", ...named(signers), " do not prove that all of exactly this arrived"];
    return [sender, " sent ", what, " ", when, aborted, doubt];
  }
  const isEncrypted = batches.some((batch) => batch.send.isSealed && receivers.some((org) => !batch.hasRead(org)));
  return [named(receivers), " received ", what, isEncrypted && " in encrypted form", " from ", sender, " ", when, aborted];
}

/** @type {(batch: Batch, org: string) => bigint} */
function firstSignedMs(batch, org) {
  const times = batch.leavesOf(batch.file ? "checked" : "receive").flatMap(({ signer, timeMs }) => (signer.org === org ? [timeMs] : []));
  return times.reduce((least, time) => (time < least ? time : least), times[0] ?? batch.sent.timeMs);
}

/**
 * What these batches hold.
 * @param {Batch[]} batches
 * @param {Certificate} certificate
 * @returns {Child[]}
 */
function subject(batches, certificate) {
  const { marks } = certificate;
  const isAll = batches.length === certificate.batches.length;
  const the = isAll ? "the " : "";
  const records = batches.flatMap((batch) => markedIn(batch, marks).map((record) => ({ batch, record })));
  const files = batches.flatMap(({ file }) => file ?? []);
  const unseen = batches.filter((batch) => !batch.file && markedIn(batch, marks).length === 0).length;
  const parts = [];
  if (records.length === 1) {
    const part = partOf(records[0].record, "key");
    const key = part && readPart(part, registryFor(certificate, records[0].batch));
    const isShort = key?.isUnderstood && new RegExp(`^[^\\n]{1,${KEY_CHARS_MAX}}$`, "u").test(key.text);
    parts.push(key && isShort ? element("span", "the record with the key ", element("strong", visible(key.text))) : isAll ? "the record below" : "1 record below");
  }
  if (records.length > 1) parts.push(`${the}${counted(records.length, "record")} below`);
  if (files.length === 1) parts.push(element("span", "the file ", element("strong", visible(files[0].name))));
  if (files.length > 1) parts.push(`${the}${counted(files.length, "file")} below`);
  if (unseen > 0) parts.push(`${counted(unseen, "batch")} whose content is not shown`);
  return listed(parts);
}

/**
 * `A`, `A and B`, `A, B and C`.
 * @param {Child[]} items
 */
function listed(items) {
  return items.flatMap((item, index) => [index > 0 && (index === items.length - 1 ? " and " : ", "), item]);
}

/**
 * A batch arrives after its sending is recorded and before its receipt is, so these times enclose the delivery.
 * @param {bigint[]} timesMs
 */
function days(timesMs) {
  const sorted = timesMs.map((timeMs) => timeMs / 86_400_000n).sort((left, right) => Number(left - right));
  const [first, last] = [sorted[0], sorted[sorted.length - 1]].map((number) => {
    const [year, month, day] = dateText(number)?.split("-").map(Number) ?? [];
    return year ? `${day} ${MONTHS[month - 1]} ${year}` : "an impossible day";
  });
  return first === last ? `on ${first}` : `between ${first} and ${last}`;
}
