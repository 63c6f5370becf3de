// Puts a batch's steps into an order in which they can have happened, by the rules of docs/reference/receipt-format.md (Stories).
// All times are the ledger's word, which no browser checks.

import { Reader, decodeText } from "./wire.js";

/** @import { Leaf } from "./check.js" */

/** @type {Record<number, string>} The steps that depend on each other, by their entries' tags. */
const STEPS = {
  1: "sent",
  2: "retrieved",
  3: "received",
  4: "committed",
  5: "refused",
  12: "destroyed",
  13: "rewritten",
  20: "disputed",
  42: "checked",
  44: "received",
  45: "rechecked",
  46: "itemised",
};
/** Among equal times, these come first. */
const FIRST_STEPS = ["sent", "retrieved", "received", "checked"];
const FAILED_CHECK = 5;

/**
 * What a leaf records, and the organisation that it is about.
 * @param {Leaf} leaf
 */
function stepOf({ leaf, signer, timeMs }) {
  const data = new Reader(leaf);
  const level = STEPS[data.u8()] ?? "other";
  const org = ["retrieved", "refused", "disputed"].includes(level) ? decodeText(data.take(data.flagged()[1])) : signer.org;
  const hasFailed = level === "refused" && org === signer.org && data.take(8) && data.u16() === FAILED_CHECK;
  return { level: hasFailed ? "failed-check" : level, org, timeMs };
}

/**
 * Each leaf with the time by which it had happened, in order.
 * @param {Leaf[]} leaves Those of one batch.
 */
export function inOrder(leaves) {
  const steps = leaves.map(stepOf);
  const isRewritten = steps.some(({ level }) => level === "rewritten");
  /** @type {(step: ReturnType<typeof stepOf>) => bigint} */
  const reconciled = ({ level, org, timeMs }) => {
    const among = (/** @type {string[]} */ levels) => levels.flatMap((one) => steps.find((it) => it.org === org && it.level === one) ?? []);
    /** @type {Record<string, string[]>} */
    const provedBy = {
      retrieved: among(["disputed"]).length > 0 ? ["failed-check"] : ["failed-check", "received", "checked", "rechecked"],
      received: ["checked", "rechecked"],
    };
    const delivery = ["retrieved", "received"];
    /** @type {Record<string, string[]>} */
    const precededBy = {
      received: ["retrieved"],
      checked: delivery,
      rechecked: delivery,
      itemised: delivery,
      committed: delivery,
      disputed: delivery,
      destroyed: isRewritten ? [] : [...delivery, "checked"],
    };
    const lowered = among(provedBy[level] ?? []).reduce((least, it) => (it.timeMs < least ? it.timeMs : least), timeMs);
    return among(precededBy[level] ?? []).map(reconciled).reduce((most, it) => (it > most ? it : most), lowered);
  };
  const rank = (/** @type {string} */ level) => (FIRST_STEPS.includes(level) ? FIRST_STEPS.indexOf(level) : FIRST_STEPS.length);
  return steps
    .map((step, index) => ({ leaf: leaves[index], timeMs: reconciled(step), rank: rank(step.level) }))
    .sort((left, right) => Math.sign(left.rank) - Math.sign(right.rank) || Number(left.timeMs - right.timeMs) || left.rank - right.rank);
}
