// Keeps the page current, sends its forms without leaving it, and uploads files and dropped receipts. It also tells the node the browser's
// time zone. Everything else works without this script.

import { addChosen, listChosen, sendChosen } from "./upload.js";

const REFRESH_MS = 2000;
const REFRESH_TIMEOUT_MS = 15000;
// A change waits for a ledger.
const CHANGE_TIMEOUT_MS = 60000;

const live = document.getElementById("live");
const notice = document.getElementById("notice");
const dropped = document.getElementById("dropped");
let isLive = live?.dataset.refreshes === "true";
let paused = false;
let changing = false;
// Counts changes, so that a refresh which began before one cannot undo it on the screen.
let changes = 0;

// XMLHttpRequest parses the response into an inert document, so no string ever goes to an HTML parser from here.
function load(url, form) {
  return new Promise((resolve, reject) => {
    const request = new XMLHttpRequest();
    request.open(form ? "POST" : "GET", url);
    request.responseType = "document";
    request.timeout = form ? CHANGE_TIMEOUT_MS : REFRESH_TIMEOUT_MS;
    if (!form) request.setRequestHeader("Waybill-Refresh", "1");
    request.onload = () =>
      request.response ? resolve(request) : reject(new Error(`the node answered with status ${request.status}`));
    request.onerror = request.ontimeout = () => reject(new Error("the node did not answer"));
    request.send(form);
  });
}

// Makes `old` look like `fresh` but keeps the nodes that are in both, and with them focus, selection and typed text.
function patch(old, fresh) {
  if (old.nodeType !== Node.ELEMENT_NODE) {
    if (old.nodeValue !== fresh.nodeValue) old.nodeValue = fresh.nodeValue;
    return;
  }
  // The script fills such an element, so the node's version of it is always empty.
  if (old.hasAttribute("data-kept")) return;
  // The user decides whether a <details> is open.
  const attributes = new Set([...old.getAttributeNames(), ...fresh.getAttributeNames()]);
  attributes.delete("open");
  for (const name of attributes) {
    const value = fresh.getAttribute(name);
    if (value === null) old.removeAttribute(name);
    else if (value !== old.getAttribute(name)) old.setAttribute(name, value);
  }
  const kind = (node) => `${node.nodeName} ${node.dataset?.key ?? node.name ?? ""}`;
  const unused = new Map();
  for (const child of old.childNodes) unused.set(kind(child), [...(unused.get(kind(child)) ?? []), child]);
  const pairs = [...fresh.childNodes].map((child) => [unused.get(kind(child))?.shift(), child]);
  for (const child of [...unused.values()].flat()) child.remove();
  pairs.forEach(([kept, child], index) => {
    const node = kept ?? child;
    if (old.childNodes[index] !== node) old.insertBefore(node, old.childNodes[index] ?? null);
    if (kept) patch(kept, child);
  });
}

function leftForSignIn(request) {
  const hasEnded = new URL(request.responseURL).pathname === "/ui/sign-in";
  if (hasEnded) location.assign(request.responseURL);
  return hasEnded;
}

function paragraph(className, textContent) {
  return Object.assign(document.createElement("p"), { className, textContent });
}

function show(request, ids) {
  if (leftForSignIn(request)) return;
  // A change may lead to another page, such as that of a new topic, which may be live where this one is not.
  isLive = request.response.getElementById("live").dataset.refreshes === "true";
  live.hidden = !isLive;
  if (new URL(request.responseURL).pathname !== location.pathname) {
    history.pushState(null, "", request.responseURL);
    const { pathname } = location;
    window.onpopstate = () => location.pathname === pathname || location.reload();
    document.title = request.response.title;
    document.getElementById("content").replaceChildren();
    scrollTo(0, 0);
  } else if (new URL(request.responseURL).search !== location.search) {
    // A preview is part of the page's address, and the next refresh would otherwise take it away.
    history.replaceState(null, "", request.responseURL);
  }
  const focused = document.activeElement;
  for (const id of ids) patch(document.getElementById(id), request.response.getElementById(id));
  // Moving a node takes the focus from it.
  if (focused?.isConnected && focused !== document.activeElement) focused.focus({ preventScroll: true });
}

function showState(state, label) {
  live.dataset.state = state;
  live.textContent = label;
}

function showLive() {
  if (document.getElementById("unwritable")) showState("stalled", "Writes are waiting");
  else showState("live", "Live");
}

async function refresh() {
  if (isLive && !paused && !changing && !document.hidden) {
    const before = changes;
    try {
      const request = await load(location.href);
      if (!paused && changes === before) {
        show(request, ["menu", "content"]);
        showLive();
      }
    } catch {
      if (!paused) showState("offline", "Offline, retrying");
    }
  }
}

async function keepRefreshing() {
  await refresh();
  setTimeout(keepRefreshing, REFRESH_MS);
}

async function change(event) {
  const form = event.target;
  if (!form.hasAttribute("data-change")) return;
  event.preventDefault();
  if (changing) return;
  changing = true;
  changes += 1;
  notice.replaceChildren();
  form.setAttribute("aria-busy", "true");
  try {
    const action = event.submitter?.getAttribute("formaction") ?? form.getAttribute("action");
    show(await load(action, new URLSearchParams(new FormData(form))), ["menu", "content", "notice"]);
    if (notice.querySelector(".good")) form.reset();
    notice.querySelector(".secret")?.scrollIntoView({ block: "nearest" });
  } catch (error) {
    const message = `The change is not confirmed: ${error.message}. Reload the page to see where things stand.`;
    notice.replaceChildren(paragraph("bad", message));
  }
  form.removeAttribute("aria-busy");
  changing = false;
  if (!form.isConnected) notice.focus({ preventScroll: true });
}

async function verify(files) {
  const [file] = files;
  const bytesMax = Number(dropped.dataset.bytesMax);
  // Each file gets its own element, so a late answer cannot appear under another file's name.
  const verdict = document.createElement("div");
  verdict.append(paragraph("quiet", "Verifying…"));
  dropped.querySelector("bdi").textContent = file.name;
  dropped.lastElementChild.replaceChildren(verdict);
  if (!dropped.open) dropped.showModal();
  try {
    if (files.length > 1) throw new Error("drop one receipt at a time");
    if (file.size > bytesMax) throw new Error(`the page takes ${bytesMax >> 20} MiB. Use “waybill receipt verify”`);
    const request = await load(dropped.dataset.action, new Blob([file], { type: "application/octet-stream" }));
    if (!leftForSignIn(request)) verdict.replaceChildren(...request.response.body.childNodes);
  } catch (error) {
    verdict.replaceChildren(paragraph("bad", `Not checked: ${error.message}.`));
  }
}

async function upload(event) {
  const form = event.target;
  if (!form.dataset.upload) return;
  event.preventDefault();
  if (changing) return;
  changing = true;
  changes += 1;
  notice.replaceChildren();
  form.setAttribute("aria-busy", "true");
  // Leaving would break the upload off.
  window.onbeforeunload = (leaving) => leaving.preventDefault();
  const { tone, sentence } = await sendChosen(form);
  notice.replaceChildren(paragraph(tone, sentence));
  window.onbeforeunload = null;
  form.removeAttribute("aria-busy");
  changing = false;
  await refresh();
}

// Where files can be sent, dropping them only chooses them, so that the user first reads who will get them.
function drag(event) {
  if (!event.dataTransfer.types.includes("Files")) return;
  event.preventDefault();
  const form = document.querySelector("[data-upload]");
  document.body.classList.toggle("dragging", event.type === "dragover");
  const { files } = event.dataTransfer;
  if (event.type !== "drop" || !files.length || changing) return;
  if (!form) {
    verify([...files]);
    return;
  }
  addChosen(form, files);
  form.closest("details")?.setAttribute("open", "");
  notice.replaceChildren();
  listChosen(form);
  form.querySelector("[type=radio]:invalid, button.primary").focus();
}

function choose({ target }) {
  if (target.type !== "file") return;
  if (target.form?.dataset.upload) {
    listChosen(target.form);
  } else if (target.files.length) {
    verify([...target.files]);
    target.value = "";
  }
}

function shortcut(event) {
  if (event.key === "Escape") notice.replaceChildren();
  const search = document.querySelector("input[type=search]");
  if (event.key === "/" && search && !event.target.matches("input, select, textarea") && !event.ctrlKey && !event.metaKey) {
    event.preventDefault();
    search.select();
    search.focus();
  }
}

// The sign-in page runs this too, so that the first page after it already has local times.
const zone = Intl.DateTimeFormat().resolvedOptions().timeZone;
document.cookie = `waybill-zone=${zone}; Path=/; SameSite=Strict${location.protocol === "https:" ? "; Secure" : ""}`;

// The sign-in page has none of this.
if (notice) {
  document.addEventListener("submit", change);
  document.addEventListener("submit", upload);
  document.addEventListener("keydown", shortcut);
  document.addEventListener("dragover", drag);
  document.addEventListener("dragleave", drag);
  document.addEventListener("drop", drag);
  document.addEventListener("change", choose);
}

if (live) {
  live.hidden = !isLive;
  showLive();
  live.addEventListener("click", () => {
    paused = !paused;
    if (paused) showState("paused", "Paused");
    else showLive();
  });
  setTimeout(keepRefreshing, REFRESH_MS);
}
