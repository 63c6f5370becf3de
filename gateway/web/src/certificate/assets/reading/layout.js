// Recognises a text's syntax, and lays the text out. That only adds or changes white space between tokens: a parser's tree would round
// numbers, and drop repeated fields.

/** @typedef {{ name: string, layOut: (text: string) => string }} Syntax */
/** @typedef {"start" | "end" | "empty" | "note" | "content" | "space"} XmlKind */

/** Deeper levels are not indented further, so that nesting cannot multiply a text's size without limit. */
const INDENT_LEVELS_MAX = 16;
/** @type {[string, string, XmlKind][]} XML's markup that may contain anything. `\x2d` keeps a comment's opening out of the page's script. */
const ENCLOSED = [
  ["<!\x2d-", "-->", "note"],
  ["<![CDATA[", "]]>", "content"],
  ["<?", "?>", "note"],
];

/**
 * @param {string} text
 * @returns {Syntax | null}
 */
export function syntaxOf(text) {
  const edi = ediSyntaxOf(text);
  if (edi) return edi;
  if (isJsonDocument(text)) return { name: "JSON", layOut: layOutJson };
  return isXmlDocument(text) ? { name: "XML", layOut: layOutXml } : null;
}

/**
 * Recognises the formats that declare themselves in their first segment.
 * @param {string} text
 * @returns {Syntax | null}
 */
export function ediSyntaxOf(text) {
  const start = Array.from(text.slice(0, 260));
  const isSeparator = (/** @type {string | undefined} */ char) => char !== undefined && !/[0-9A-Za-z ]/.test(char);
  /** @type {(name: string, terminator: string, release: string | null, declarationChars: number) => Syntax} */
  const segmented = (name, terminator, release, declarationChars) => ({
    name,
    layOut: (whole) => layOutSegments(whole, terminator, release, declarationChars),
  });
  if (text.startsWith("UNA") && [3, 4, 8].every((at) => isSeparator(start[at]))) {
    return segmented("EDIFACT", start[8], isSeparator(start[6]) ? start[6] : null, 8);
  }
  // Without the service string UNA, the separators are the defaults of level A or of level B.
  if (/^UN[BH]/.test(text) && start[3] === "+") return segmented("EDIFACT", "'", "?", 0);
  if (/^UN[BH]/.test(text) && start[3] === "\x1d") return segmented("EDIFACT", "\x1c", null, 0);
  if (text.startsWith("ISA") && isSeparator(start[3])) {
    // The sixteenth element is one character, and the terminator follows it.
    const last = start.slice(0, 128).flatMap((char, at) => (char === start[3] ? [at] : []))[15];
    if (isSeparator(start[last + 2])) return segmented("X12", start[last + 2], null, last + 2);
  }
  // HL7 may still be in its MLLP frame. It ends its segments with CR, which is shown as a line end in any text.
  return /^\v?(MSH|BHS|FHS)\|\^/.test(text) ? { name: "HL7", layOut: (whole) => whole } : null;
}

/**
 * Adds a line end after each terminator, unless the text ends or has one there.
 * @type {(text: string, terminator: string, release: string | null, declarationChars: number) => string}
 */
function layOutSegments(text, terminator, release, declarationChars) {
  const chars = Array.from(text);
  const isLineEnd = (/** @type {string} */ char) => char === "\r" || char === "\n";
  for (let at = declarationChars; at + 1 < chars.length; at++) {
    if (chars[at] !== terminator) at += chars[at] === release ? 1 : 0;
    else if (!isLineEnd(terminator) && !isLineEnd(chars[at + 1])) chars[at] += "\n";
  }
  return chars.join("");
}

/** @param {number} level */
function newLine(level) {
  return `\n${"  ".repeat(Math.min(level, INDENT_LEVELS_MAX))}`;
}

/**
 * Whether the text is one JSON object or array. A lone number or string is plain text.
 * @param {string} text
 */
export function isJsonDocument(text) {
  return /^[ \t\r\n]*[{[]/.test(text) && parsedJson(text) !== undefined;
}

/**
 * Undefined unless the text is one JSON value.
 * @param {string} text
 */
export function parsedJson(text) {
  try {
    return JSON.parse(text);
  } catch (error) {
    if (error instanceof SyntaxError) return undefined;
    throw error;
  }
}

/**
 * Gives each member and item a line. An empty object or array stays on its line.
 * @param {string} text
 */
export function layOutJson(text) {
  const beginning = /[{}[\]:,"]|[^{}[\]:, \t\r\n]+/g;
  let lines = "";
  let level = 0;
  let previous = "";
  for (let found; (found = beginning.exec(text)); ) {
    // A string's end is searched by hand, since a pattern with alternatives can exhaust the stack on a long one.
    if (found[0] === '"') {
      let at = beginning.lastIndex;
      while (at < text.length && text[at] !== '"') at += text[at] === "\\" ? 2 : 1;
      beginning.lastIndex = Math.min(at + 1, text.length);
    }
    const token = text.slice(found.index, beginning.lastIndex);
    const followsOpening = previous === "{" || previous === "[";
    const isClosing = token === "}" || token === "]";
    level = Math.max(0, level + Number(followsOpening) - Number(isClosing));
    if (followsOpening !== isClosing || previous === ",") lines += newLine(level);
    else if (previous === ":") lines += " ";
    lines += token;
    previous = token;
  }
  return lines;
}

/**
 * Whether the text has an element, all its tags are closed in order, and no content is outside them.
 * @param {string} text
 */
function isXmlDocument(text) {
  if (!/^[ \t\r\n]*</.test(text)) return false;
  const open = [];
  let length = 0;
  let hasElement = false;
  for (const { kind, token } of xmlTokens(text)) {
    if (kind === "start") open.push(tagName(token));
    if ((kind === "end" && open.pop() !== tagName(token)) || (kind === "content" && open.length === 0)) return false;
    hasElement ||= kind === "start" || kind === "empty";
    length += token.length;
  }
  return hasElement && length === text.length && open.length === 0;
}

/**
 * Begins a line between two pieces of markup that only white space separates. Content stays attached to the markup on both of its sides,
 * and so does the white space of an element that has nothing else.
 * @param {string} text
 */
function layOutXml(text) {
  let lines = "";
  let level = 0;
  let previous = null;
  let space = "";
  for (const { kind, token } of xmlTokens(text)) {
    if (kind === "space") {
      space = token;
      continue;
    }
    if (kind === "end") level = Math.max(0, level - 1);
    const isAttached = previous === "content" || kind === "content" || (previous === "start" && kind === "end");
    lines += (previous === null ? "" : isAttached ? space : newLine(level)) + token;
    if (kind === "start") level += 1;
    previous = kind;
    space = "";
  }
  return lines;
}

/**
 * Ends early before markup that is not closed.
 * @param {string} text
 * @returns {Generator<{ kind: XmlKind, token: string }>}
 */
function* xmlTokens(text) {
  for (let at = 0; at < text.length; ) {
    const [kind, end] = xmlTokenAt(text, at);
    if (end === null) return;
    yield { kind, token: text.slice(at, end) };
    at = end;
  }
}

/** @type {(text: string, at: number) => [XmlKind, number | null]} */
function xmlTokenAt(text, at) {
  if (text[at] !== "<") {
    const next = text.indexOf("<", at);
    const end = next < 0 ? text.length : next;
    return [/[^ \t\r\n]/.test(text.slice(at, end)) ? "content" : "space", end];
  }
  for (const [opening, closing, kind] of ENCLOSED) {
    if (!text.startsWith(opening, at)) continue;
    const found = text.indexOf(closing, at + opening.length);
    return [kind, found < 0 ? null : found + closing.length];
  }
  const end = tagEnd(text, at);
  if (text[at + 1] === "!") return ["note", end];
  if (text[at + 1] === "/") return ["end", end];
  if (end === null || tagName(text.slice(at, end)) === "") return ["start", null];
  return [text[end - 2] === "/" ? "empty" : "start", end];
}

/**
 * The position after the first `>` outside quotes. Another `<` before it gives null, so a document type that defines entities is not XML.
 * @type {(text: string, start: number) => number | null}
 */
function tagEnd(text, start) {
  for (let at = start + 1; at > 0 && at < text.length && text[at] !== "<"; at++) {
    if (text[at] === ">") return at + 1;
    if (text[at] === '"' || text[at] === "'") at = text.indexOf(text[at], at + 1);
  }
  return null;
}

/** @param {string} tag */
function tagName(tag) {
  return /^<\/?([^ \t\r\n/>]*)/.exec(tag)?.[1];
}
