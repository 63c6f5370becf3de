// Checks records that were chosen from a batch. `chosen.rs` in the receipts' crate makes the same checks.
//
//   record and salt -> Merkle root -> digest, which names the batch -> the RecordRoots of the sender, and of each receiver
//
// A party is bound to a record only by its own root. Without the whole batch, nobody can tell whether the sender's root
// belongs to the commitment that a receiver has signed.

import { bigEndian, demand, joined, merkleRoot, same, tagged } from "./wire.js";

/** @import { Batch } from "./check.js" */
/** @import { KafkaRecord } from "./content.js" */
/** @import { Chosen } from "./receipt.js" */

/**
 * Returns the records if they are exactly those that the batch's claims are about, and all its parties have signed for them.
 * @param {Chosen} chosen
 * @param {Batch} batch
 * @returns {Promise<KafkaRecord[]>}
 */
export async function checkChosen({ commitment, count, records, path }, batch) {
  demand(batch.send.piece === null, "it shows single records of a file");
  const shown = records.map(({ offsetDelta, parts }) => ({ offset: batch.first + offsetDelta, ...parts }));
  // A root proves what a batch has, and not what it lacks. So each offset that is claimed needs its record.
  let next = 0;
  const notClaimed = "its records are not exactly those at the offsets that it is about";
  for (const { first, last } of batch.claims) {
    for (let offset = first; offset <= last; offset++) demand(shown[next++]?.offset === offset, notClaimed);
  }
  demand(next === shown.length, notClaimed);

  const root = await merkleRoot(records, count, path);
  const digest = await tagged("waybill-records-v1", joined([batch.encodedWith(commitment), bigEndian(count, 4), root]));
  const signers = new Set();
  for (const { entry, signer } of batch.leaves) {
    if (entry.kind !== "roots") continue;
    demand(entry.digests.some((signed) => same(signed, digest)), `its records are not what ${signer.org} signed`);
    signers.add(signer.org);
  }
  for (const party of [batch.sender, ...batch.receivers()]) demand(signers.has(party), `it does not show that ${party} signed for these records`);
  return shown;
}
