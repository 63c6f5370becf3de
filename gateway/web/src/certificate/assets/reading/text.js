// Decides whether bytes are text and in which encoding, and makes every character visible.
//
// The modules in this folder repeat the display of the crate `waybill-reading`, which words the page for readers without scripts. Both
// must give what compat-tests/receipt/readings.json says, so change them together.

import { hex } from "../wire.js";

/** @import { Bytes } from "../wire.js" */

/** @typedef {{ encoding: string, chars: string }} Decoded Text without its byte order mark. */

/** The beginnings of formats whose text, if they have any, is compressed or encoded. */
const SIGNATURES = [
  ["255044462d", "PDF"],
  ["504b0304", "ZIP or Office file"],
  ["d0cf11e0", "Office file"],
  ["7b5c727466", "RTF"],
  ["1f8b08", "gzip"],
  ["28b52ffd", "zstd"],
  ["89504e47", "PNG"],
  ["ffd8ff", "JPEG"],
  ["49492a00", "TIFF"],
  ["4d4d002a", "TIFF"],
  ["5041523115", "Parquet"],
  ["4f626a01", "Avro container"],
];
const CONTROL = /[^\P{Cc}\t\n\r]/u;
/** Control characters, and those that are invisible or reorder the text around them. */
const UNSEEN = /[^\P{Cc}\t\n]|[\u00ad\u061c\u180e\u200b-\u200f\u2028-\u202e\u2060-\u206f\ufeff\ufff9-\ufffb\u{e0000}-\u{e007f}]/gu;
/** The names of EDI's separators, from U+001C on. */
const SEPARATOR_NAMES = ["FS", "GS", "RS", "US"];
/** How far into a document the declaration of its encoding is looked for. */
const DECLARATION_BYTES = 512;
/** EDIFACT's syntax identifiers from UNOD to UNOK, as parts of ISO 8859. */
const EDIFACT_PARTS = [2, 5, 7, 3, 4, 6, 8, 9];

/**
 * Decodes bytes in the first encoding in which they are valid. Any bytes are valid in Windows-1252, so ask `isPlausible` next.
 * @param {Bytes} bytes
 * @returns {Decoded}
 */
export function decodeAny(bytes) {
  for (const label of [utf16Of(bytes), "utf-8", declaredIn(bytes)]) {
    try {
      if (!label) continue;
      const decoder = new TextDecoder(label, { fatal: true });
      const encoding = decoder.encoding.toUpperCase().replace("WINDOWS", "Windows").replace(/^UTF-16.*/, "UTF-16");
      return { encoding, chars: decoder.decode(bytes) };
    } catch (error) {
      // The bytes are not valid in that encoding, or the document names one that does not exist.
      if (!(error instanceof TypeError || error instanceof RangeError)) throw error;
    }
  }
  return { encoding: "Windows-1252", chars: new TextDecoder("windows-1252").decode(bytes) };
}

/**
 * The encoding that an XML, EDIFACT or HL7 document declares, if it is a part of ISO 8859 or one of Windows' for Europe.
 * @param {Bytes} bytes
 */
function declaredIn(bytes) {
  const start = String.fromCharCode(...bytes.subarray(0, DECLARATION_BYTES));
  let label = "";
  if (start.startsWith("<?xml")) label = /encoding=[^]([a-zA-Z0-9-]*)/.exec(start)?.[1] ?? "";
  if (/^UN[AB]/.test(start)) label = `iso-8859-${EDIFACT_PARTS[(/UNO([^])/.exec(start)?.[1].charCodeAt(0) ?? 0) - "D".charCodeAt(0)]}`;
  if (/^\v?MSH/.test(start)) label = `iso-8859-${/\|8859\/([a-zA-Z0-9-]*)/.exec(start)?.[1]}`;
  return /^(iso-8859-|windows-125)/i.test(label) ? label : null;
}

/**
 * Recognises UTF-16 by its mark, or by four characters of Latin-1 at the start.
 * @param {Bytes} bytes
 */
function utf16Of(bytes) {
  const mark = hex(bytes.subarray(0, 2));
  const isLatin = (/** @type {number} */ high) =>
    bytes.length >= 8 && [0, 2, 4, 6].every((at) => bytes[at + high] === 0 && !CONTROL.test(String.fromCharCode(bytes[at + 1 - high])));
  if (mark === "feff" || mark === "fffe") return mark === "feff" ? "utf-16be" : "utf-16le";
  return isLatin(0) ? "utf-16be" : isLatin(1) ? "utf-16le" : null;
}

/**
 * Whether this is text, and not binary data that happens to decode. One character in twenty may be a stray control character, and one is
 * always allowed after the first four.
 * @param {Decoded} text
 */
export function isPlausible({ encoding, chars }) {
  let length = 0;
  let strays = 0;
  let lastStray = 0;
  let beyondAscii = 0;
  for (const char of chars) {
    const code = char.charCodeAt(0);
    // Tabs, line and page ends, and EDI's separators are at home in a text.
    if (code < 0x09 || (code > 0x0d && code < 0x1c) || (code >= 0x7f && code <= 0x9f)) {
      strays += 1;
      lastStray = length;
    }
    if (code > 0x7f) beyondAscii += 1;
    length += 1;
  }
  const isWestern = beyondAscii <= 2 + length / 4;
  return (strays <= length / 20 || (strays === 1 && lastStray >= 4)) && (encoding !== "Windows-1252" || isWestern);
}

/**
 * Whether it has no control character other than tabs and line ends.
 * @param {Decoded} text
 */
export function isPlain({ chars }) {
  return !CONTROL.test(chars);
}

/**
 * The name of a format that is known by its beginning, and is not understood.
 * @param {Bytes} bytes
 */
export function foreignFormat(bytes) {
  const start = hex(bytes.subarray(0, 8));
  return SIGNATURES.find(([signature]) => start.startsWith(signature))?.[1] ?? null;
}

/**
 * Turns every line end into LF, and names each character that could not be seen.
 * @param {string} text
 */
export function madeVisible(text) {
  return text.replace(/\r\n?/g, "\n").replace(UNSEEN, (char) => {
    const code = char.codePointAt(0) ?? 0;
    return `[${SEPARATOR_NAMES[code - 0x1c] ?? `U+${code.toString(16).toUpperCase().padStart(4, "0")}`}]`;
  });
}

/**
 * The text's size in UTF-8, in which the limits are stated.
 * @param {string} text
 */
export function utf8Size(text) {
  let size = text.length;
  for (let at = 0; at < text.length; at++) {
    const unit = text.charCodeAt(at);
    if (unit > 0x7f) size += unit < 0x800 || (unit >= 0xd800 && unit <= 0xdfff) ? 1 : 2;
  }
  return size;
}
