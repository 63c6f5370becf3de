// Builds the page's elements. Others' text only ever becomes a text node.

import { madeVisible } from "./reading/text.js";

/** @import { Bytes } from "./wire.js" */

/** @typedef {Node | string | false | null} Child */

/**
 * @param {string} selector A tag's name, and its classes after dots.
 * @param {(Child | Child[])[]} children
 */
export function element(selector, ...children) {
  const [name, ...classes] = selector.split(".");
  const made = document.createElement(name);
  made.classList.add(...classes);
  for (const child of children.flat()) if (child) made.append(child);
  return made;
}

/**
 * Text that another party wrote.
 * @param {string} text
 */
export function visible(text) {
  return element("bdi", madeVisible(text));
}

/**
 * `1 record`, `1,204 records`.
 * @param {number} count
 * @param {string} noun
 */
export function counted(count, noun) {
  return `${count.toLocaleString("en-GB")} ${noun}${count === 1 ? "" : noun.endsWith("ch") ? "es" : "s"}`;
}

/**
 * @param {string} label
 * @param {() => void} action
 */
export function button(label, action) {
  const made = element("button", label);
  made.onclick = action;
  return made;
}

/**
 * A button that saves bytes as a file. Others have chosen the bytes, so the name must not end in something that a system would run.
 * @param {string} label
 * @param {string} fileName
 * @param {Bytes} bytes
 */
export function saveButton(label, fileName, bytes) {
  /** @type {string | null} */
  let address = null;
  return button(label, () => {
    const link = document.createElement("a");
    link.href = address ??= URL.createObjectURL(new Blob([bytes], { type: "application/octet-stream" }));
    link.download = fileName;
    link.click();
  });
}
