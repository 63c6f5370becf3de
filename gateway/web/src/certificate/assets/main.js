// The two pages: a certificate, which checks itself, and the separate checker, which takes a certificate as a file.

import { button, element, visible } from "./elements.js";
import { blocks, blocksOfFile } from "./receipt.js";
import { Room } from "./records.js";
import { checkWithSchemas } from "./schemas.js";
import { hashFile } from "./sha256.js";
import { summaryPart } from "./summary.js";
import { ledgerPart, signedPart } from "./view.js";
import { Invalid, Unchecked } from "./wire.js";

/** @import { Manifest } from "./content.js" */
/** @import { Child } from "./elements.js" */
/** @import { Certificate } from "./schemas.js" */

/** The parts of the page that show nothing but what this script has checked. */
const CHECKED_PARTS = ["summary", "signed"];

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
  takeDown();
  document.getElementById("compare")?.toggleAttribute("hidden", true);
  if (error instanceof Invalid) {
    document.getElementById("ledger")?.toggleAttribute("hidden", true);
    announce("verdict", "bad", "This certificate proves nothing:", `${error.message}.`);
  } else {
    const reason = error instanceof Unchecked ? error.message : String(error);
    announce("verdict", "caution", "Not checked:", reason, ". Nothing is shown of what it claims to contain.");
  }
}

/** Removes all that the checked parts show, and returns it. */
function takeDown() {
  const shown = element("div");
  for (const id of CHECKED_PARTS) shown.append(element("div", Array.from(document.getElementById(id)?.childNodes ?? [])));
  return shown;
}

/**
 * What a reader would read there. White space between elements does not count, but a gap within a record's text does.
 * @param {HTMLElement} shown
 */
function wordsOf(shown) {
  const contents = Array.from(shown.querySelectorAll(".bytes"), (it) => it.textContent.replace(/\s+/g, " "));
  return JSON.stringify([shown.textContent.replace(/\s/g, ""), contents]);
}

/**
 * @param {Certificate} certificate
 * @param {HTMLElement | null} written What the page had said, to be compared.
 * @param {Child[]} remarks
 */
function display(certificate, written, ...remarks) {
  const summary = summaryPart(certificate);
  const brief = signedPart(certificate, new Room());
  const own = element("div", [...summary, ...brief].map((it) => it.cloneNode(true)));
  own.querySelectorAll("button").forEach((it) => it.remove());
  const isEdited = written !== null && wordsOf(written) !== wordsOf(own);

  const signed = part("signed");
  part("summary").replaceChildren(...summary);
  signed.replaceChildren(...brief);
  if (signed.querySelector(".more")) {
    signed.append(button("Show all content", () => signed.replaceChildren(...signedPart(certificate, new Room(Infinity)))));
  }
  for (const id of CHECKED_PARTS) Object.assign(part(id), { className: "checked", hidden: false });
  manifests = certificate.batches.flatMap(({ file }) => file ?? []);
  part("compare").hidden = manifests.length === 0;
  part("compared").replaceChildren();

  const holds = "The signatures under Who and What are genuine, and lead to the fingerprints shown. ";
  const edited = isEdited && element("strong", "The page's own text said something else, and has been replaced by what was signed.");
  if (signed.querySelector(".caution")) announce("verdict", "caution", "Checked, with reservations.", holds, edited, ...remarks);
  else announce("verdict", isEdited ? "caution" : "good", "Checked in this browser.", holds, edited, ...remarks);
}

async function checkThisPage() {
  // The page's own text goes first, so that no failure can leave it in view.
  const written = takeDown();
  accept(document.documentElement, part("compare"), compare);
  announce("verdict", "busy", "Checking");
  const found = (/** @type {string} */ name) => Array.from(document.querySelectorAll(`#waybill-${name}`), (it) => it.textContent);
  const certificate = await checkWithSchemas(blocks(found));
  // Where this script cannot read a batch, the text differs without any edit. It is dropped all the same.
  display(certificate, certificate.batches.some(({ unreadable }) => unreadable !== null) ? null : written);
}

/** @param {File} file */
async function checkCertificate(file) {
  const own = ++turn;
  manifests = [];
  takeDown();
  for (const id of ["compare", "ledger"]) part(id).hidden = true;
  announce("verdict", "busy", "Checking", visible(file.name));
  try {
    const checked = await checkWithSchemas(await blocksOfFile(file));
    if (own !== turn) return;
    display(checked, null, "This is what was signed in ", visible(file.name), ", whatever its own page displays.");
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
  checkThisPage().catch(announceFailure);
}
