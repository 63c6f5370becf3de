// Checks the schemas that a certificate carries. `schemas.rs` makes the same checks.
//
//   the topic's id and owner -> the schema topic's name and owner -> its creation, which the owner has signed -> the registry's organisation
//   -> each schema's Send -> the same roots as the records' Sends

import { check, signedLeaves } from "./check.js";
import { Registry, readStoredSchema } from "./reading/registry.js";
import { Reader, Unchecked, decodeText, demand, hex, same } from "./wire.js";

/** @import { Batch, Checked } from "./check.js" */
/** @import { StoredSchema } from "./reading/registry.js" */
/** @import { Blocks } from "./receipt.js" */
/** @import { Bytes } from "./wire.js" */

/** @typedef {{ org: string, offset: bigint, bytes: Bytes, stored: StoredSchema }} SignedSchema */
/** @typedef {Checked & { schemas: SignedSchema[] }} Certificate */

/** What the command writes at most. */
const SCHEMAS_MAX = 200;
const SCHEMA_BLOCK_BYTES_MAX = 16 << 20;
const SYSTEM_CHANGE = 7;

/**
 * Checks a certificate's receipt and its schemas. Throws `Invalid` or `Unchecked` unless all of it holds.
 * @param {Blocks} blocks
 * @returns {Promise<Certificate>}
 */
export async function checkWithSchemas(blocks) {
  const checked = await check(blocks);
  /** @type {SignedSchema[]} */
  const schemas = [];
  if (!blocks.schemas) return { ...checked, schemas };
  const data = new Reader(blocks.schemas);
  const systemCluster = data.hash();
  const receipts = data.list(() => ({ firstBody: data.blob(), receipt: data.blob() }));
  data.finish();
  for (const { firstBody, receipt } of receipts) {
    const own = await check({ ...blocks, receipt }, { ...checked.context, firstBodies: [firstBody] });
    const registry = await registryOrganisation(own, checked, systemCluster);
    schemas.push(...own.batches.map((batch) => signedSchema(batch, registry)));
    if (schemas.length > SCHEMAS_MAX || schemas.reduce((sum, { bytes }) => sum + bytes.length, 0) > SCHEMA_BLOCK_BYTES_MAX) {
      throw new Unchecked("it has more schemas than a certificate can");
    }
    keepCommonRoots(checked, own, registry);
  }
  return { ...checked, schemas: schemas.sort((left, right) => Number(left.offset - right.offset)) };
}

/**
 * The schemas by which a batch is read. Only its own sender can say what its bytes mean.
 * @param {Certificate} certificate
 * @param {Batch} batch
 */
export function registryFor({ schemas }, { sender }) {
  return new Registry(schemas.filter(({ org }) => org === sender).map(({ stored }) => stored));
}

/**
 * Checks that a receipt is of the schema topic of the certificate's topic, and returns the organisation that its creation names.
 * @param {Checked} own
 * @param {Checked} described
 * @param {Bytes} systemCluster It proves itself, since the creation's envelope signs it.
 */
async function registryOrganisation({ batches, head, keyring }, described, systemCluster) {
  const { ledger } = batches[0];
  const isOurs = described.batches.every(
    (batch) => ledger.topic === `__waybill_schemas_${hex(batch.ledger.topicId)}` && ledger.owner === batch.ledger.owner,
  );
  demand(isOurs && ledger.partition === 0, "its schemas belong to another topic");

  const [created, ...others] = (await signedLeaves(head.created, { ...ledger, cluster: systemCluster }, keyring)).values();
  const notCreated = `it does not show that ${ledger.owner} has created the topic of its schemas`;
  demand(created?.signer.org === ledger.owner && others.length === 0, notCreated);
  const data = new Reader(created.leaf);
  demand(data.u8() === SYSTEM_CHANGE, notCreated);
  data.u8(); // Every kind of creation begins with the topic.
  demand(data.string() === ledger.topic && same(data.take(16), ledger.topicId), notCreated);
  data.list(() => data.list(() => data.u32())); // Placements.
  data.list(() => data.org()); // Readers.
  data.list(() => data.org()); // Writers.
  return data.list(() => [data.string(), data.string()]).find(([name]) => name === "waybill.schemas")?.[1];
}

/** @type {(batch: Batch, registry: string | undefined) => SignedSchema} */
function signedSchema(batch, registry) {
  if (batch.unreadable !== null) throw new Unchecked(`a schema cannot be read, since ${batch.unreadable}`);
  const [record] = batch.records ?? [];
  const isAlone = batch.first === batch.last && !batch.isRewritten();
  const notSchema = "a batch among its schemas is not a schema from the organisation of the topic's registry";
  demand(batch.sender === registry && isAlone && record?.key && record.value, notSchema);
  demand(["key", "value", "reference"].includes(decodeText(record.key) ?? ""), notSchema);
  return { org: batch.sender, offset: batch.first, bytes: record.value, stored: readStoredSchema(record.value) };
}

/**
 * Each receipt brings its own keys, and anybody can claim a name. So a party is shown only with the roots that vouch for its schemas too.
 * @type {(checked: Checked, own: Checked, org: string | undefined) => void}
 */
function keepCommonRoots(checked, own, org) {
  const [party, ofSchemas] = [checked, own].map(({ parties }) => parties.find((it) => it.org === org));
  if (!party) return;
  const parting = party.fingerprints.findIndex((fingerprint, index) => fingerprint !== ofSchemas?.fingerprints[index]);
  demand(parting !== 0, `its schemas and its records are signed by two different organisations that are both called ${org}`);
  if (parting > 0) party.fingerprints.length = parting;
}
