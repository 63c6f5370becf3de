// The parts of the browser's checker that no exported certificate reaches. CERTIFICATE names a file with a genuine one.

import assert from "node:assert/strict";
import { createHash, generateKeyPairSync, sign } from "node:crypto";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import { check } from "../../gateway/web/src/certificate/assets/check.js";
import { unpack } from "../../gateway/web/src/certificate/assets/codecs.js";
import { blocksOfFile, readContext, readFrames, readHead } from "../../gateway/web/src/certificate/assets/receipt.js";
import { Keyring } from "../../gateway/web/src/certificate/assets/roots.js";
import { hashFile } from "../../gateway/web/src/certificate/assets/sha256.js";
import { Invalid, Unchecked, bigEndian, hex, joined, tagged, utf8 } from "../../gateway/web/src/certificate/assets/wire.js";
import { seeded } from "./seeded.mjs";

const genuine = await blocksOfFile(new Blob([readFileSync(process.env.CERTIFICATE ?? "")]));

/** @param {Uint8Array} bytes */
const sha256 = (bytes) => createHash("sha256").update(bytes).digest("hex");

/** @param {unknown} error */
function expectOwn(error) {
  assert.ok(error instanceof Invalid || error instanceof Unchecked, String(error));
}

test("a file's hash is right at every length around the padding and the pieces", async () => {
  const next = seeded(1);
  for (const size of [...Array(200).keys(), (4 << 20) - 1, 4 << 20, (4 << 20) + 64]) {
    const bytes = new Uint8Array(size).map(() => next(256));
    assert.equal(await hashFile(new Blob([bytes]), () => {}), sha256(bytes), `${size} bytes`);
  }
});

test("snappy-java's blocks and LZ4's stored and linked blocks are read, up to the limit", async () => {
  const snappy = "82534e4150505900 00000001 00000001 00000006 06 04 6162 01 02 00000003 01 00 63";
  const lz4 = "04224d18 40 40 00 02000080 6162 05000000 00 0200 10 63 00000000";
  for (const [codec, digits] of /** @type {const} */ ([[2, snappy], [3, lz4]])) {
    const packed = Uint8Array.from(Buffer.from(digits.replaceAll(" ", ""), "hex"));
    assert.equal(Buffer.from(await unpack(codec, packed, 7)).toString(), "abababc");
    await assert.rejects(unpack(codec, packed, 6), Unchecked);
    const next = seeded(codec);
    for (let round = 0; round < 2000; round++) {
      await unpack(codec, packed.with(next(packed.length), next(256)), 1000).catch(expectOwn);
    }
  }
});

test("no changed byte makes the checker fail in another way, or credit other content or parties", async () => {
  /** @param {Awaited<ReturnType<typeof check>>} checked */
  const facts = ({ batches, parties }) => [
    ...parties.map(({ org, fingerprints }) => `${org} ${fingerprints}`),
    ...batches.flatMap((batch) => [
      `${batch.sender} ${batch.ledger.topic} ${hex(batch.commitment ?? batch.send.commitment)}`,
      ...(batch.records ?? []).map(({ key, value }) => `${key} ${value}`),
      ...[...batch.received].map(([{ signer }, commitment]) => `${signer.org} ${hex(commitment)}`),
    ]),
  ];
  const known = facts(await check(genuine));
  const next = seeded(7);
  let refused = 0;
  for (let round = 0; round < 300; round++) {
    const blocks = { receipt: genuine.receipt.slice(), context: genuine.context.slice() };
    const changed = round % 4 === 0 ? blocks.context : blocks.receipt;
    changed[next(changed.length)] ^= 1 << next(8);
    await repairChecksums(blocks.receipt);
    const found = await check(blocks).then(facts, (error) => {
      expectOwn(error);
      refused += 1;
      return [];
    });
    assert.deepEqual(found.filter((fact) => !known.includes(fact)), [], `round ${round}`);
  }
  assert.ok(refused > 50, `${refused} refused`);
});

/** @param {Uint8Array<ArrayBuffer>} receipt */
async function repairChecksums(receipt) {
  const view = new DataView(receipt.buffer);
  let checksum = new Uint8Array(8);
  for (let start = 19 + 4, end; start + 8 <= receipt.length; start = end + 8 + 4) {
    end = start + view.getUint32(start - 4);
    if (end + 8 > receipt.length) return;
    checksum = (await tagged("waybill-receipt-v2", checksum, receipt.subarray(start, end))).subarray(0, 8);
    receipt.set(checksum, end);
  }
}

test("a root is shown only if its own signature leads to the key", async () => {
  const [first, second, node, later] = [1, 2, 3, 4].map(() => {
    const { publicKey, privateKey } = generateKeyPairSync("ed25519");
    const key = Uint8Array.from(publicKey.export({ type: "spki", format: "der" }).subarray(-32));
    return { key, sign: (/** @type {Uint8Array} */ message) => Uint8Array.from(sign(null, message, privateKey)) };
  });
  // A genesis without founders: a name, a time, three empty lists and the percentage.
  const genesis = joined([bigEndian(1, 4), utf8("n"), new Uint8Array(8 + 4 + 4 + 4), Uint8Array.of(50)]);
  const founding = await tagged("waybill-founding-v1", new Uint8Array(4), Uint8Array.of(50));
  /** @type {(by: typeof first, root: typeof first, id: number, key: typeof first) => Promise<ReturnType<typeof readHead>["changes"][number]>} */
  const change = async (by, root, id, { key }) => {
    const signed = joined([root.key, key]);
    const signature = by.sign(await tagged("waybill-network-change-v1", founding, signed));
    return { org: "x", root: root.key, nodes: [{ id, org: "x", key, encoded: key }], signed, consents: [{ org: "x", signature }] };
  };
  const head = { ...readHead((await readFrames(genuine.receipt)).frames[0]), network: await tagged("waybill-genesis-v1", genesis), cards: [] };
  /** @type {(changes: ReturnType<typeof change>[], id: number, key: typeof first) => Promise<string[]>} */
  const shown = async (changes, id, key) => {
    const keyring = await Keyring.of({ ...readContext(genuine.context), genesis }, { ...head, changes: await Promise.all(changes) });
    return (await keyring.party("x", [await keyring.signer(id, utf8("m"), key.sign(utf8("m")))])).fingerprints;
  };

  const joins = change(first, first, 9, node);
  const handsOver = change(first, second, 10, later);
  assert.deepEqual(await shown([joins, handsOver], 9, node), [sha256(first.key)]);
  assert.deepEqual(await shown([joins, handsOver], 10, later), [sha256(first.key)], "the next root has signed nothing");
  assert.deepEqual(await shown([joins, handsOver, change(second, second, 11, node)], 11, node), [first, second].map((it) => sha256(it.key)));
  await assert.rejects(shown([joins, handsOver, change(first, second, 11, node)], 11, node), Invalid);
  await assert.rejects(shown([change(first, second, 9, node)], 9, node), Invalid);
});
