// The two pages: a certificate, which checks itself, and the separate checker, which takes a certificate as a file.

import { check } from "./check.js";
import { blocks, blocksOfFile } from "./receipt.js";
import { hashFile } from "./sha256.js";
import { BRIEF, FULL, element, ledgerPart, signedPart, visible } from "./view.js";
import { Invalid, Unchecked } from "./wire.js";

/** @import { Checked } from "./check.js" */
/** @import { Manifest } from "./content.js" */
/** @import { Child } from "./view.js" */

/** @type {Manifest[]} Those of the certificate that is displayed. */
let manifests = [];
/** Counts the files taken, so that a slow answer cannot appear under a later file's name. */
let turn = 0;

/** @param {string} id */
function part(id) {
  const found = document.getElementById(id);
  if (!found) throw new Invalid("a part of the page is missing");
  return found;
}

/**
 * @param {string} id
 * @param {"good" | "caution" | "bad" | "busy"} tone
 * @param {string} headline
 * @param {Child[]} rest
 */
function announce(id, tone, headline, ...rest) {
  part(id).className = `verdict ${tone}`;
  part(id).replaceChildren(element("strong", headline), " ", element("span", rest));
}

/** @param {unknown} error */
function announceFailure(error) {
  if (error instanceof Invalid) {
    announce("verdict", "bad", "This certificate proves nothing:", `${error.message}.`);
    for (const id of ["signed", "compare", "ledger"]) document.getElementById(id)?.toggleAttribute("hidden", true);
  } else {
    announce("verdict", "caution", "Not checked:", error instanceof Unchecked ? error.message : String(error), ".");
  }
}

/**
 * @param {Checked} checked
 * @param {Child[]} remarks
 */
function display(checked, ...remarks) {
  const signed = part("signed");
  signed.replaceChildren(...signedPart(checked, BRIEF));
  if (signed.querySelector(".more")) {
    const button = element("button", "Show all content");
    button.onclick = () => signed.replaceChildren(...signedPart(checked, FULL));
    signed.append(button);
  }
  manifests = checked.batches.flatMap(({ file }) => file ?? []);
  signed.className = "checked";
  signed.hidden = false;
  part("compare").hidden = manifests.length === 0;
  part("compared").replaceChildren();

  const holds = "The signatures under Who and What are genuine, and lead to the fingerprints shown. ";
  if (signed.querySelector(".caution")) announce("verdict", "caution", "Checked, with reservations.", holds, ...remarks);
  else announce("verdict", "good", "Checked in this browser.", holds, ...remarks);
}

async function checkThisPage() {
  const found = (/** @type {string} */ name) => Array.from(document.querySelectorAll(`#waybill-${name}`), (it) => it.textContent);
  const checked = await check(blocks(found));
  const written = Array.from(part("signed").children);
  const words = (/** @type {Element[]} */ all) => all.map((it) => it.textContent).join("").replace(/\s/g, "");
  if (checked.batches.some(({ unreadable }) => unreadable !== null)) {
    display(checked);
    const batches = written.filter((it) => it.matches("article")).filter((_, index) => checked.batches[index]?.unreadable);
    part("ledger").append(element("p", "The content, as this page had it:"), ...batches.flatMap((it) => it.querySelector("div") ?? []));
  } else if (words(written) === words(signedPart(checked, BRIEF))) {
    display(checked);
  } else {
    display(checked, element("strong", "The page's own text said something else, and has been replaced by what was signed."));
    part("verdict").className = "verdict caution";
  }
}

/** @param {File} file */
async function checkCertificate(file) {
  const own = ++turn;
  manifests = [];
  for (const id of ["signed", "compare", "ledger"]) part(id).hidden = true;
  announce("verdict", "busy", "Checking", visible(file.name));
  try {
    const checked = await check(await blocksOfFile(file));
    if (own !== turn) return;
    display(checked, "This is what was signed in ", visible(file.name), ", whatever its own page displays.");
    part("events").replaceChildren(...ledgerPart(checked));
    part("ledger").hidden = false;
  } catch (error) {
    if (own === turn) announceFailure(error);
  }
}

/** @param {File} file */
async function compare(file) {
  const own = ++turn;
  const candidates = manifests.filter(({ size }) => size === file.size);
  const name = visible(file.name);
  const progress = (/** @type {number} */ bytesDone) => {
    if (own !== turn) throw new Unchecked("another file was chosen");
    announce("compared", "busy", "Reading", name, `: ${Math.floor((100 * bytesDone) / file.size)} %`);
  };
  try {
    const digest = candidates.length > 0 ? await hashFile(file, progress) : null;
    if (own !== turn) return;
    const sent = candidates.find(({ sha256 }) => sha256 === digest);
    if (sent) announce("compared", "good", "This is the file.", name, " has the size and hash of ", visible(sent.name), ".");
    else announce("compared", "bad", "This is NOT the file.", name, digest ? ` has the SHA-256 ${digest}.` : ` has ${file.size} bytes.`);
  } catch {
    if (own === turn) announce("compared", "caution", "Not compared:", name, " cannot be read.");
  }
}

/**
 * @param {HTMLElement} zone
 * @param {HTMLElement} label With a field for files.
 * @param {(file: File) => Promise<void>} take
 */
function accept(zone, label, take) {
  zone.addEventListener("dragover", (event) => event.preventDefault());
  zone.addEventListener("drop", (event) => {
    event.preventDefault();
    event.stopPropagation();
    const file = event.dataTransfer?.files[0];
    if (file) void take(file);
  });
  const field = label.querySelector("input");
  field?.addEventListener("change", () => {
    const file = field.files?.[0];
    field.value = "";
    if (file) void take(file);
  });
}

const chooser = document.getElementById("choose");
if (chooser) {
  accept(document.documentElement, chooser, checkCertificate);
  accept(part("compare"), part("compare"), compare);
  announce("verdict", "busy", "Ready.", "The certificate stays on this computer, and nothing in it is run.");
} else {
  accept(document.documentElement, part("compare"), compare);
  announce("verdict", "busy", "Checking");
  checkThisPage().catch(announceFailure);
}
