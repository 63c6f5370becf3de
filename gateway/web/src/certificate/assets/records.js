// Displays records, as far as a printout has room. `batches.rs` and `records.rs` write the same for readers without scripts.

import { button, counted, element, saveButton } from "./elements.js";
import { readPart } from "./reading/reading.js";
import { decodeText } from "./wire.js";

/** @import { Batch, Checked } from "./check.js" */
/** @import { KafkaRecord } from "./content.js" */
/** @import { Part } from "./reading/reading.js" */
/** @import { Registry } from "./reading/registry.js" */
/** @import { Bytes } from "./wire.js" */

/** How many printed pages the records of one certificate may fill, and what the style sheet fits on one. */
const PAGES_MAX = 30;
const LINES_PER_PAGE = 68;
const COLUMNS = 88;
/** What a record's frame and labels take, and the space around a header. */
const LINES_PER_RECORD = 3;
const LINES_PER_HEADER = 1;

/** The lines that are left on the printout. */
export class Room {
  constructor(lines = PAGES_MAX * LINES_PER_PAGE) {
    this.lines = lines;
  }

  /**
   * Whether there is room to begin something that takes these lines besides its text. If so, they are spent.
   * @param {number} lines
   */
  begins(lines) {
    const fits = this.lines > lines;
    this.lines = fits ? this.lines - lines : 0;
    return fits;
  }

  /**
   * Spends the lines of a text, and returns as much of its start as fits.
   * @param {string} text
   */
  fit(text) {
    let column = COLUMNS;
    let length = 0;
    for (const char of text) {
      // Characters from Hangul on may be twice as wide as others.
      const width = char === "\t" ? 8 : char >= "\u1100" ? 2 : 1;
      if (column + width > COLUMNS) {
        if (this.lines === 0) break;
        this.lines -= 1;
        column = 0;
      }
      column = char === "\n" ? COLUMNS : column + width;
      length += char.length;
    }
    return text.slice(0, length);
  }
}

/**
 * The records of a batch that the certificate is about, as opposed to their neighbours.
 * @param {Batch} batch
 * @param {Checked["marks"]} marks
 */
export function markedIn({ records, ledger }, marks) {
  const own = marks.filter(({ partition }) => partition === null || partition === ledger.partition);
  return (records ?? []).filter(({ offset }) => marks.length === 0 || own.some(({ first, last }) => first <= offset && offset <= last));
}

/**
 * A record's key or value, unless it is null. If the header that names its schema is repeated, Java's deserialisers take the last.
 * @param {KafkaRecord} record
 * @param {"key" | "value"} which
 * @returns {Part | null}
 */
export function partOf(record, which) {
  const bytes = record[which];
  const header = record.headers.findLast(([name]) => name && decodeText(name) === `__${which}_schema_id`);
  return bytes && { bytes, mayBeId: which === "key", schemaHeader: header?.[1] ?? null };
}

/** @type {(batch: Batch, marks: Checked["marks"], registry: Registry, room: Room) => HTMLElement} */
export function recordsPart(batch, marks, registry, room) {
  const marked = new Set(markedIn(batch, marks));
  const others = (batch.records ?? []).filter((record) => !marked.has(record));
  /** @type {(records: KafkaRecord[], kind: string, room: Room) => HTMLElement[]} */
  const shown = (records, kind, room) =>
    records.flatMap((record) => (room.begins(LINES_PER_RECORD) ? recordPart(record, batch, kind, registry, room) : []));

  const printed = shown([...marked], "marked", room);
  const leftOut = marked.size - printed.length;
  const undisclosed = (batch.chosenFrom ?? 0) - marked.size - others.length;
  const neighbours = element("div");
  neighbours.append(button("Show the other records", () => neighbours.replaceWith(element("div", shown(others, "others", new Room(Infinity))))));
  return element(
    "div",
    printed,
    leftOut > 0 && cutNote(`${counted(leftOut, "more record")} in question`),
    others.length > 0 && [
      element("p.neighbours", `This file also contains ${counted(others.length, "other record")} of the same batch, open to anybody who has it.`),
      neighbours,
    ],
    undisclosed > 0 && element("p.note", `This was sent together with ${counted(undisclosed, "other record")}, of which this file discloses nothing.`),
  );
}

/** @type {(record: KafkaRecord, batch: Batch, kind: string, registry: Registry, room: Room) => HTMLElement} */
function recordPart(record, { ledger }, kind, registry, room) {
  const read = (/** @type {Part | null} */ part) => {
    if (!part) return null;
    const { name, text } = readPart(part, registry);
    const start = room.fit(text);
    return { bytes: part.bytes, name, start, isCut: start.length < text.length };
  };
  /** @typedef {ReturnType<typeof read>} Excerpt */
  const textOf = (/** @type {Excerpt} */ it) => it && element("span.bytes", element("bdi", it.start));
  const nameOf = (/** @type {Excerpt} */ it) => element("span.note", it ? `(${it.name})` : "none");
  /** @type {(it: Excerpt, label: string, what: string) => HTMLElement | null} */
  const saving = (it, label, what) => it && saveButton(label, `${ledger.topic}-${ledger.partition}-${record.offset}-${what}.bin`, it.bytes);
  const alone = (/** @type {Bytes | null} */ bytes, /** @type {boolean} */ mayBeId) => bytes && { bytes, mayBeId, schemaHeader: null };

  // The value gets its room before the headers, although it is printed after them.
  const key = read(partOf(record, "key"));
  const value = read(partOf(record, "value"));
  const headers = record.headers.flatMap(([name, value]) =>
    room.begins(LINES_PER_HEADER) ? [{ name: read(alone(name, false)), value: read(alone(value, true)) }] : [],
  );
  const isCut = headers.length < record.headers.length || [key, value, ...headers.flatMap(Object.values)].some((it) => it?.isCut);
  const label = (/** @type {string} */ text) => element("span.label", text);
  return element(
    `div.record.${kind}`,
    element("p", label("Key"), " ", textOf(key), " ", nameOf(key), saving(key, "Save the key", "key")),
    headers.map(({ name, value }, index) => {
      const save = saving(value, "Save the header", `header-${index + 1}`);
      return element("p", label("Header"), " ", textOf(name), ": ", textOf(value), " ", nameOf(value), save);
    }),
    element(
      "p",
      label("Content"),
      " ",
      element("span.note", value ? `${counted(value.bytes.length, "byte")} (${value.name})` : "none"),
      saving(value, "Save the original bytes", "value"),
    ),
    value && element("p.document", textOf(value)),
    isCut && cutNote("the rest of this record"),
  );
}

/** @param {string} what */
function cutNote(what) {
  return element("p.more", `Not printed, since a printout has room for about ${PAGES_MAX} pages of content: ${what}. The file has all of it.`);
}
