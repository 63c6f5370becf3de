// Keeps the page current, sends its forms without leaving it, and uploads files and dropped receipts. Everything else works without this script.

const REFRESH_MS = 2000;
const REFRESH_TIMEOUT_MS = 15000;
// A change waits for a ledger.
const CHANGE_TIMEOUT_MS = 60000;

const live = document.getElementById("live");
const notice = document.getElementById("notice");
const dropped = document.getElementById("dropped");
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
  // A change may lead to another page, such as that of a new topic.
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
  if (!paused && !changing && !document.hidden) {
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
  setTimeout(refresh, REFRESH_MS);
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

// Resolves once the node has the whole file. The browser streams it from the disk.
function sendFile(form, file, name) {
  return new Promise((resolve, reject) => {
    const { token, topic } = form.elements;
    const request = new XMLHttpRequest();
    request.open("POST", form.dataset.upload);
    request.setRequestHeader("Waybill-Form", new URLSearchParams({ token: token.value, topic: topic.value, name, size: file.size }));
    request.upload.onprogress = ({ loaded, total }) =>
      notice.replaceChildren(paragraph("warning", `Sending ${name}: ${Math.floor((100 * loaded) / (total || 1))} %`));
    request.onload = () => {
      if (request.status === 201) resolve();
      else reject(new Error(`${name}: ${leftForSignIn(request) ? "the session has ended" : request.responseText.trim()}`));
    };
    request.onerror = () => reject(new Error(`${name}: the file cannot be read, or the connection broke`));
    request.send(file);
  });
}

// Files go one by one, and none after a failure, so that a trigger file cannot arrive without the data before it.
async function upload(event) {
  const form = event.target;
  if (!form.dataset.upload) return;
  event.preventDefault();
  if (changing) return;
  changing = true;
  form.setAttribute("aria-busy", "true");
  // Leaving would break the upload off.
  window.onbeforeunload = (leaving) => leaving.preventDefault();
  const files = [...form.elements.files.files];
  const folder = form.elements.folder.value.trim().split("/").filter(Boolean);
  let sent = 0;
  try {
    for (const file of files) {
      await sendFile(form, file, [...folder, file.name].join("/"));
      sent += 1;
    }
    notice.replaceChildren(paragraph("good", `Sent ${sent === 1 ? files[0].name : `${sent} files`}.`));
    form.reset();
  } catch (error) {
    notice.replaceChildren(paragraph("bad", `Sent ${sent} of ${files.length}, and stopped at ${error.message}.`));
  }
  window.onbeforeunload = null;
  form.removeAttribute("aria-busy");
  changing = false;
}

function drag(event) {
  if (event.target.matches?.("[data-upload] [type=file]")) return;
  if (!event.dataTransfer.types.includes("Files")) return;
  event.preventDefault();
  if (event.type === "drop" && event.dataTransfer.files.length) verify([...event.dataTransfer.files]);
}

function choose({ target }) {
  if (!target.files?.length || target.form?.dataset.upload) return;
  verify([...target.files]);
  target.value = "";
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

// The sign-in page has none of this.
if (notice) {
  document.addEventListener("submit", change);
  document.addEventListener("submit", upload);
  document.addEventListener("keydown", shortcut);
  document.addEventListener("dragover", drag);
  document.addEventListener("drop", drag);
  document.addEventListener("change", choose);
}

if (live) {
  live.hidden = false;
  showLive();
  live.addEventListener("click", () => {
    paused = !paused;
    if (paused) showState("paused", "Paused");
    else showLive();
  });
  setTimeout(refresh, REFRESH_MS);
}
