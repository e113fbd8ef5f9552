// Keeps the page live, submits its forms, and adds keyboard shortcuts. All markup comes from the server's templates.

// The server sends a message at least every two seconds.
const SILENCE_MS = 10_000;
const RETRY_MS_MAX = 5_000;
const LOG_LINES_MAX = 1_000;

const main = document.getElementById("main");
const log = document.getElementById("log");
const search = document.getElementById("search");

function parse(html) {
  const template = document.createElement("template");
  template.innerHTML = html;
  return template.content;
}

// Runs `change`, and keeps the end of `element` in view if it was before.
function following(element, change) {
  const isAtEnd = element.scrollHeight - element.scrollTop - element.clientHeight < 40;
  change();
  if (isAtEnd) element.scrollTop = element.scrollHeight;
}

let toastTimer;
function toast(text) {
  const element = document.getElementById("toast");
  element.textContent = text;
  element.hidden = !text;
  clearTimeout(toastTimer);
  toastTimer = setTimeout(() => (element.hidden = true), 4_000 + 80 * text.length);
}

// Changing the page in place

// Attributes that the user or this script sets.
const OWN_ATTRIBUTES = ["open", "aria-busy"];

const isSame = (old, next) => old.nodeName === next.nodeName && old.id === next.id && old.className === next.className;

// Makes the children of `parent` equal those of `source`. Nodes stay where possible, and with them focus, input and open dialogs.
function update(parent, source) {
  const dialog = parent.querySelector(":popover-open");
  const hasDialog = (node) => dialog && node.querySelector?.(`#${CSS.escape(dialog.id)}`);
  let old = parent.firstChild;
  for (const next of [...source.childNodes]) {
    let match = old;
    // The nodes before an element with the same id, or with the open dialog, have been removed, or have moved further down.
    if (next.id) while (match && match.id !== next.id) match = match.nextSibling;
    else if (hasDialog(next)) while (match && !hasDialog(match)) match = match.nextSibling;
    else if (next.nodeType === Node.ELEMENT_NODE && match?.nodeType === Node.TEXT_NODE) match = match.nextSibling;
    if (!match || !(next.id ? match.nodeName === next.nodeName : isSame(match, next))) {
      parent.insertBefore(next, old);
      continue;
    }
    while (old !== match) old = remove(old);
    old = match.nextSibling;
    updateNode(match, next);
  }
  while (old) old = remove(old);
}

function remove(node) {
  const next = node.nextSibling;
  node.remove();
  return next;
}

function updateNode(node, next) {
  if (node.nodeType !== Node.ELEMENT_NODE) {
    if (node.data !== next.data) node.data = next.data;
  } else if (!node.hasAttribute("data-keep") && !node.isEqualNode(next)) {
    for (const name of node.getAttributeNames()) {
      if (!next.hasAttribute(name) && !OWN_ATTRIBUTES.includes(name)) node.removeAttribute(name);
    }
    for (const { name, value } of next.attributes) {
      if (node.getAttribute(name) !== value) node.setAttribute(name, value);
    }
    if (node.hasAttribute("data-follow")) following(node, () => update(node, next));
    else update(node, next);
  }
}

// The event stream

let stream;
let streamTimer;
let failures = 0;

function showOffline(reason) {
  const banner = document.getElementById("offline");
  banner.hidden = !reason;
  banner.querySelector("span").textContent = reason;
}

function disconnect() {
  clearTimeout(streamTimer);
  stream?.close();
}

function retry(reason) {
  disconnect();
  // One failure is normal when the dashboard or the controller is replaced.
  if (failures > 0) showOffline(reason);
  streamTimer = setTimeout(connect, Math.min(250 * 2 ** failures++, RETRY_MS_MAX));
}

function expectMessage() {
  clearTimeout(streamTimer);
  streamTimer = setTimeout(() => {
    failures++;
    retry("The cluster does not respond.");
  }, SILENCE_MS);
}

const EVENTS = {
  ping() {},
  content: (html) => update(main, parse(html)),
  clear: () => log.replaceChildren(),
  lines(html) {
    following(log, () => {
      log.append(parse(html));
      while (log.childElementCount > LOG_LINES_MAX) log.firstChild.remove();
    });
  },
  end(html) {
    disconnect();
    if (html) log.replaceWith(parse(html));
    main.removeAttribute("data-live");
  },
  reload() {
    disconnect();
    // The outcome of a form, such as a deletion, may be on its way.
    streamTimer = setTimeout(() => (document.querySelector("[aria-busy=true]") ? connect() : location.reload()), 300);
  },
};

function connect() {
  disconnect();
  if (document.hidden || !main.hasAttribute("data-live")) return;
  stream = new EventSource(location.pathname + location.search);
  expectMessage();
  for (const [name, handle] of Object.entries(EVENTS)) {
    stream.addEventListener(name, (event) => {
      failures = 0;
      showOffline("");
      expectMessage();
      handle(JSON.parse(event.data));
    });
  }
  stream.addEventListener("stale", (event) => retry(`${JSON.parse(event.data)}.`));
  stream.addEventListener("error", () => retry("The connection was lost."));
}

// Forms

function shellWord(text) {
  return /^[\w@%+=:,./-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;
}

// Fills the fields of a form into its CLI command. `blank_command` on the server describes the template.
function showCommand(form) {
  const code = form.querySelector("[data-command]");
  const value = (name) => form.elements.namedItem(name)?.value;
  if (!code) return;
  code.textContent = code.dataset.command
    .replace(/\[\[(.*?\{([a-z]+)\}.*?)\]\]/g, (_, part, name) => (value(name) ? part : ""))
    .replace(/\{([a-z]+)\}/g, (all, name) => {
      if (value(name) === undefined) return all;
      return value(name) ? shellWord(value(name)) : name.toUpperCase();
    });
}

async function* jsonLines(response) {
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (let part = await reader.read(); !part.done; part = await reader.read()) {
    const lines = (rest + part.value).split("\n");
    rest = lines.pop();
    yield* lines.map((line) => JSON.parse(line));
  }
}

function element(name, className, text = "") {
  return Object.assign(document.createElement(name), { className, textContent: text });
}

// Sends a form, shows its output in `result`, and returns its outcome.
async function send(form, result, action = form.getAttribute("action")) {
  const body = new URLSearchParams(new FormData(form));
  body.set("consent", form.dataset.consent ?? "none");
  delete form.dataset.consent;
  const response = await fetch(action, { method: "POST", headers: { Accept: "application/x-ndjson" }, body });
  const output = Object.assign(element("pre", "console"), { tabIndex: 0 });
  for await (const line of jsonLines(response)) {
    if (line.output === undefined) return line;
    if (line.output && !output.isConnected) result.append(output);
    following(output, () => output.append(line.output));
  }
  throw new Error("the response has no outcome");
}

// Gets a challenge from `start`, has the browser answer it with a passkey, and sends the form with the answer.
async function sendWithPasskey(form, result, start) {
  if (!window.PublicKeyCredential?.parseRequestOptionsFromJSON) return { problem: "This browser is too old for passkeys." };
  const begun = await send(form, result, start);
  if (!begun.data) return begun;
  const { options, state } = begun.data;
  try {
    const credential = await (options.user
      ? navigator.credentials.create({ publicKey: PublicKeyCredential.parseCreationOptionsFromJSON(options) })
      : navigator.credentials.get({ publicKey: PublicKeyCredential.parseRequestOptionsFromJSON(options) }));
    form.elements.credential.value = JSON.stringify(credential);
  } catch (error) {
    const advice = options.user
      ? "Try again, or use a device with a screen lock."
      : "Use the device that has your passkey. If it is lost, or you have none, ask an admin for an invitation.";
    return { problem: `The browser gave no passkey (${error.name}). ${advice}` };
  }
  form.elements.state.value = state;
  return send(form, result);
}

async function submit(form) {
  const result = form.nextElementSibling;
  form.setAttribute("aria-busy", "true");
  result.replaceChildren();
  const start = form.querySelector("[data-passkey]")?.dataset.passkey;
  const lost = { problem: "The connection was lost. Check whether the change was made before you try again." };
  const outcome = await (start ? sendWithPasskey(form, result, start) : send(form, result)).catch(() => lost);
  const message = [outcome.message, ...(outcome.warnings ?? [])].filter(Boolean).join(" · ");
  if (outcome.go) {
    sessionStorage.setItem("toast", message);
    disconnect();
    return location.assign(outcome.go);
  }
  form.removeAttribute("aria-busy");
  if (outcome.problem) {
    const notice = element("p", "notice bad", outcome.problem);
    notice.setAttribute("role", "alert");
    result.append(notice);
  } else if (outcome.question) {
    const button = element("button", "danger", "Continue");
    button.addEventListener("click", () => {
      form.dataset.consent = outcome.question;
      submit(form);
    });
    result.append(Object.assign(element("p", "notice warn", outcome.question), { role: "alert" }), button);
    result.scrollIntoView({ block: "nearest" });
  } else if (outcome.message) {
    toast(message);
    form.closest("[popover]:popover-open")?.hidePopover();
  } else {
    if (message) toast(message);
    result.append(parse(outcome.error ?? outcome.html));
    if (outcome.html) result.querySelector("button")?.focus();
    result.scrollIntoView({ block: "nearest" });
  }
}

document.addEventListener("submit", (event) => {
  const form = event.target;
  if (form.method !== "post" || form.hasAttribute("data-external")) return;
  event.preventDefault();
  if (!form.hasAttribute("aria-busy")) submit(form);
});

document.addEventListener("input", ({ target }) => {
  if (target === search && location.pathname === "/") {
    history.replaceState(null, "", search.value ? `/?search=${encodeURIComponent(search.value)}` : "/");
    clearTimeout(streamTimer);
    streamTimer = setTimeout(connect, 100);
  } else if (target.form?.method === "post") {
    showCommand(target.form);
    // A preview is for the values that it was made with.
    target.form.nextElementSibling.querySelector("form")?.closest(".result").replaceChildren();
  }
});

// `toggle` does not bubble.
document.addEventListener("toggle", ({ target, newState }) => {
  const form = target.matches("[popover]") && target.querySelector("form");
  if (!form) return;
  if (newState === "open") {
    showCommand(form);
    form.querySelector("input:not([type=hidden]), textarea, select, button").focus();
  } else if (!form.hasAttribute("aria-busy")) {
    // Secrets leave the page with their dialog.
    HTMLFormElement.prototype.reset.call(form);
    form.nextElementSibling.replaceChildren();
  }
}, true);

document.addEventListener("click", async ({ target }) => {
  if (target.matches("[data-copy]")) {
    const copying = navigator.clipboard.writeText(target.previousElementSibling.textContent);
    toast(await copying.then(() => "Copied", () => "The browser does not allow copying"));
  } else if (target.id === "pause") {
    target.setAttribute("aria-pressed", String(!main.toggleAttribute("data-live")));
    connect();
  } else if (target.id === "earlier") {
    const first = log.querySelector("time");
    if (!first) return toast("There are no earlier lines");
    target.form.elements.until.value = first.dateTime;
    HTMLFormElement.prototype.submit.call(target.form);
  }
});

// Keyboard

// The element `step` places after the current one.
function neighbour(selector, isCurrent, step) {
  const all = [...document.querySelectorAll(selector)];
  return all[Math.max(all.findIndex(isCurrent) + step, 0)];
}

const focusRow = (step) => neighbour(".rows a.name", (link) => link.closest("li").contains(document.activeElement), step)?.focus();
const openTab = (step) => neighbour("#app-tabs a", (link) => link.hasAttribute("aria-current"), step)?.click();

const KEYS = {
  "/": () => search?.select(),
  "?": () => document.getElementById("account")?.togglePopover(),
  j: () => focusRow(1),
  k: () => focusRow(-1),
  "]": () => openTab(1),
  "[": () => openTab(-1),
};

let previousKey;
document.addEventListener("keydown", (event) => {
  const isTyping = event.target.matches("input, textarea, select");
  if (event.target === search && event.key === "ArrowDown") {
    event.preventDefault();
    return focusRow(1);
  }
  if (isTyping || event.metaKey || (event.ctrlKey !== event.altKey)) return;
  const link = previousKey === "g" && [...document.querySelectorAll("[data-key]")].find((one) => one.dataset.key === event.key);
  previousKey = event.key;
  if (link) return link.click();
  if (Object.hasOwn(KEYS, event.key)) {
    event.preventDefault();
    KEYS[event.key]();
  }
});

// Names the user of an invitation, or shows why it no longer works, before anybody creates a passkey.
async function checkInvitation(form) {
  const result = form.nextElementSibling;
  const outcome = await send(form, result, form.querySelector("[data-passkey]").dataset.passkey).catch(() => ({}));
  if (outcome.data) form.prepend(element("p", "", `This invitation is for ${outcome.data.options.user.name}.`));
  else if (outcome.error) result.replaceChildren(parse(outcome.error));
}

// Start

const code = document.querySelector("[data-fragment]");
if (code) {
  for (const field of document.querySelectorAll("[data-fragment]")) field.value = location.hash.slice(1);
  history.replaceState(null, "", location.pathname + location.search);
  addEventListener("hashchange", () => location.reload());
  if (code.form.elements.joins && code.value) checkInvitation(code.form);
} else if (location.pathname === "/sign-in") {
  // Redirects carry the fragment of an app's URL here, and from the next page back to the app.
  for (const next of document.querySelectorAll("[name=next]")) next.value += location.hash;
}
for (const output of document.querySelectorAll("[data-follow]")) output.scrollTop = output.scrollHeight;
toast(sessionStorage.getItem("toast") ?? "");
sessionStorage.removeItem("toast");
if (main.hasAttribute("data-retry")) setTimeout(() => location.reload(), RETRY_MS_MAX);
// A hidden tab holds no connection, of which a browser has six for each host without HTTP/2.
document.addEventListener("visibilitychange", connect);
addEventListener("online", connect);
addEventListener("offline", () => showOffline("This device is offline."));
addEventListener("pagehide", disconnect);
addEventListener("pageshow", ({ persisted }) => (persisted ? location.reload() : connect()));
