// Sends the files of a form to the node, and shows the progress of each in the form.

const CREATED = 201;
const NAME_TAKEN = 412;
// The list names at most this many files, so that choosing thousands does not bury the button.
const ROWS_MAX = 20;

function element(tag, properties, ...children) {
  const created = Object.assign(document.createElement(tag), properties);
  created.append(...children);
  return created;
}

// Keeps a name from changing the direction of the sentence around it, or from hiding its own extension.
function shown(name) {
  return name.replace(/[\p{Cc}\u200e\u200f\u2028-\u202e\u2066-\u2069]/gu, " ");
}

function row(file) {
  return element("li", {}, element("bdi", { textContent: shown(file.name) }), element("span", { className: "state" }));
}

function fileCount(count) {
  return count === 1 ? "1 file" : `${count} files`;
}

/** Lists the files that are chosen in a form, from the one at `first` on. */
export function listChosen(form, first = 0) {
  const files = [...form.elements.files.files].slice(first);
  const more = files.length > ROWS_MAX ? [element("li", { textContent: `and ${files.length - ROWS_MAX} more` })] : [];
  form.querySelector(".chosen").replaceChildren(...files.slice(0, ROWS_MAX).map(row), ...more);
}

/** Adds dropped files to those that are chosen in a form. Each takes the place of a chosen one with its name. */
export function addChosen(form, dropped) {
  const input = form.elements.files;
  const byName = new Map([...input.files, ...dropped].map((file) => [file.name, file]));
  const all = new DataTransfer();
  for (const file of byName.values()) all.items.add(file);
  input.files = all.files;
}

// Resolves with the node's answer. The browser streams the file from the disk.
function post(form, file, fields, state) {
  const progress = element("progress", { max: 1, value: 0, ariaLabel: `Sending ${shown(file.name)}` });
  state.replaceChildren(progress);
  return new Promise((resolve, reject) => {
    const request = new XMLHttpRequest();
    request.open("POST", form.dataset.upload);
    request.setRequestHeader("Waybill-Form", new URLSearchParams({ ...fields, size: file.size }));
    request.upload.onprogress = ({ loaded, total }) => {
      progress.value = loaded / (total || 1);
    };
    request.onload = () => {
      const hasEnded = new URL(request.responseURL).pathname === "/ui/sign-in";
      if (hasEnded) reject(new Error("you are no longer signed in"));
      else resolve(request);
    };
    request.onerror = () => reject(new Error("it is a folder or cannot be read, or the connection broke"));
    request.send(file);
  });
}

// Resolves with true if the user wants a file to replace the earlier one of its name.
function askToReplace(state) {
  return new Promise((resolve) => {
    const button = (textContent, answer) => element("button", { type: "button", textContent, onclick: () => resolve(answer) });
    const skip = button("Skip it", false);
    const question = element("span", { role: "alert", textContent: "A file of this name was sent before." });
    state.replaceChildren(question, skip, button("Send it in its place", true));
    skip.focus();
  });
}

// Returns the node's answer, or null if the user has skipped the file.
async function sendFile(form, file, fields, state) {
  let request = await post(form, file, fields, state);
  if (request.status === NAME_TAKEN) {
    if (!(await askToReplace(state))) return null;
    request = await post(form, file, { ...fields, "only-new": "" }, state);
  }
  if (request.status !== CREATED) throw new Error(request.responseText.trim());
  return request;
}

// "Sent" is said only of files that somebody will get.
function summary(sent, skipped) {
  const skips = skipped ? ` Skipped ${fileCount(skipped)}.` : "";
  if (!sent.length) return { tone: "warning", sentence: `Nothing was sent.${skips}` };
  const what = sent.length === 1 ? shown(sent[0].name) : fileCount(sent.length);
  const { request } = sent.at(-1);
  const answer = request.responseText.trim();
  return request.getResponseHeader("Waybill-Undelivered")
    ? { tone: "bad", sentence: `Stored ${what}, but no partner will get that, because ${answer}.${skips}` }
    : { tone: "good", sentence: `Sent ${what} to ${answer}.${skips}` };
}

/**
 * Sends the chosen files, and resolves with the result in words. Files go one by one, and none after a failure, so that a
 * trigger file cannot arrive without the data before it. Those that were not sent stay chosen.
 */
export async function sendChosen(form) {
  const { token, folder, files: input } = form.elements;
  const destination = form.querySelector("[name=topic]:checked, [name=topic][type=hidden]");
  const onlyNew = form.elements["only-new"]?.value ?? "";
  const fields = { token: token.value, topic: destination.value, told: destination.dataset.told, "only-new": onlyNew };
  const path = folder?.value.trim().split("/").filter(Boolean) ?? [];
  const files = [...input.files];
  const sent = [];
  input.disabled = true;
  try {
    for (const [index, file] of files.entries()) {
      listChosen(form, index);
      try {
        const name = [...path, file.name].join("/");
        const request = await sendFile(form, file, { ...fields, name }, form.querySelector(".state"));
        if (request) sent.push({ name: file.name, request });
      } catch (error) {
        const left = new DataTransfer();
        for (const unsent of files.slice(index)) left.items.add(unsent);
        input.files = left.files;
        const before = sent.length ? `${summary(sent, index - sent.length).sentence} ` : "";
        return { tone: "bad", sentence: `${before}Stopped at ${shown(file.name)}: ${error.message}.` };
      }
    }
    input.value = "";
    return summary(sent, files.length - sent.length);
  } finally {
    input.disabled = false;
    listChosen(form);
    form.querySelector("button.primary").focus({ preventScroll: true });
  }
}
