// Which roots vouch for a node's key.
//
// The page has no genesis that it could trust, so a name means nothing here, and neither does the approval of a change. All rests on the
// fingerprints that the reader compares. A root is therefore shown only if its own signature leads to the key. That a change names it as
// the next root is not enough: anybody can hand an invented organisation over to a real root.

import { readNode, readOrganisation } from "./receipt.js";
import { Invalid, Reader, bigEndian, demand, hex, joined, same, sha256, tagged, verifies } from "./wire.js";

/** @import { Context, Head } from "./receipt.js" */
/** @import { Bytes } from "./wire.js" */

/**
 * A node's key. The first `depth` roots of its organisation vouch for it:
 * the last of them first certified the node, and each root has signed the next.
 * @typedef {{ org: string, key: Bytes, depth: number }} Signer
 */
/**
 * @typedef {object} Party
 * @property {string} org
 * @property {string[]} fingerprints Of the roots that vouch for all its signatures, oldest first.
 * @property {Head["cards"][number] | null} card
 */

export class Keyring {
  /** @type {Map<string, Bytes[]>} Each organisation's roots, oldest first. */
  #roots = new Map();
  /** @type {Map<number, Signer[]>} By node. */
  #signers = new Map();
  /** @type {Head["cards"]} */
  #cards = [];

  /**
   * @param {Context} context
   * @param {Head} head
   */
  static async of({ genesis, consents }, { network, changes, cards }) {
    demand(same(await tagged("waybill-genesis-v1", genesis), network), "its receipt belongs to another network");
    const { founders, founding } = await readGenesis(genesis);
    const keyring = new Keyring();
    const consented = await tagged("waybill-consent-v1", network);
    for (const founder of founders) {
      keyring.#roots.set(founder.org, [founder.root]);
      await keyring.#learn({ ...founder, consents }, consented);
    }
    for (const change of changes) {
      await keyring.#learn(change, await tagged("waybill-network-change-v1", founding, change.signed));
    }
    for (const card of cards) {
      const signed = await tagged("waybill-card-v1", founding, card.signed);
      demand(await verifies(card.root, signed, card.signature), `the card of ${card.org} is not what its root has signed`);
    }
    keyring.#cards = cards;
    return keyring;
  }

  /**
   * @param {Omit<Head["changes"][number], "signed">} change
   * @param {Bytes} signed
   */
  async #learn({ org, root, nodes, consents }, signed) {
    const roots = this.#roots.get(org) ?? [root];
    const current = roots[roots.length - 1];
    const consent = consents.find((each) => each.org === org);
    if (nodes.length === 0 || !consent || !(await verifies(current, signed, consent.signature))) return;
    for (const { id, key } of nodes.filter((node) => node.org === org)) {
      const known = this.#signers.get(id) ?? [];
      // An envelope names only its node, so a number stays with one organisation.
      if (known.some((signer) => signer.org !== org)) continue;
      if (known.some((signer) => same(signer.key, key))) continue;
      this.#signers.set(id, [{ org, key, depth: known[0]?.depth ?? roots.length }, ...known]);
    }
    this.#roots.set(org, same(current, root) ? roots : [...roots, root]);
  }

  /**
   * @param {number} node
   * @param {Bytes} message
   * @param {Bytes} signature
   */
  async signer(node, message, signature) {
    for (const signer of this.#signers.get(node) ?? []) {
      if (await verifies(signer.key, message, signature)) return signer;
    }
    throw new Invalid(`an entry is not signed by a key that a root has certified for node ${node}`);
  }

  /**
   * @param {string} org
   * @param {Signer[]} signers Those of the whole certificate.
   * @returns {Promise<Party>}
   */
  async party(org, signers) {
    const depth = signers.filter((signer) => signer.org === org).reduce((least, it) => Math.min(least, it.depth), Infinity);
    const roots = this.#roots.get(org) ?? [];
    const card = this.#cards.find((card) => card.org === org && roots.some((root) => same(root, card.root))) ?? null;
    return { org, card, fingerprints: await Promise.all(roots.slice(0, depth).map(async (root) => hex(await sha256(root)))) };
  }
}

/** @param {Bytes} genesis */
async function readGenesis(genesis) {
  const data = new Reader(genesis);
  data.string(); // Name.
  data.u64(); // Time.
  const organisations = data.list(() => readOrganisation(data));
  const nodes = data.ruled(() => readNode(data));
  data.list(() => data.u32()); // The system ledger's replicas.
  const approvalPercent = data.take(1);
  data.finish();

  const founders = organisations.map((each) => ({ ...each, nodes: nodes.filter((node) => node.org === each.org) }));
  const parts = founders.map(({ encoded, nodes }) => joined([encoded, bigEndian(nodes.length, 4), ...nodes.map((it) => it.encoded)]));
  return { founders, founding: await tagged("waybill-founding-v1", bigEndian(parts.length, 4), joined(parts), approvalPercent) };
}
