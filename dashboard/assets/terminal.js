// Shows the screen of a shell, and sends it the keyboard. The server interprets all escape sequences.

const [button, screen, keyboard, state] = ["connect", "screen", "keyboard", "terminal-state"].map((id) => document.getElementById(id));

// The server takes 64 KiB in one message, and JSON can make six bytes of a character.
const PASTE_CHARS_MAX = 10_000;

const KEYS = {
  Enter: "\r", Backspace: "\x7f", Tab: "\t", Escape: "\x1b",
  ArrowUp: "\x1b[A", ArrowDown: "\x1b[B", ArrowRight: "\x1b[C", ArrowLeft: "\x1b[D", Home: "\x1b[H", End: "\x1b[F",
  Insert: "\x1b[2~", Delete: "\x1b[3~", PageUp: "\x1b[5~", PageDown: "\x1b[6~",
};

/** @type {WebSocket | undefined} */
let socket;

/** @param {object} message */
function send(message) {
  if (socket?.readyState === WebSocket.OPEN) socket.send(JSON.stringify(message));
}

/** @returns {{rows: number, columns: number}} */
function size() {
  const sample = screen.appendChild(document.createElement("div"));
  sample.append(Object.assign(document.createElement("span"), { textContent: "m".repeat(50) }));
  const rows = screen.clientHeight / sample.getBoundingClientRect().height;
  const columns = screen.clientWidth / (sample.firstChild.getBoundingClientRect().width / 50);
  sample.remove();
  return { rows: Math.floor(rows), columns: Math.floor(columns) };
}

/** @param {{text: string, color: number, background: number, is_bold: boolean, is_underlined: boolean}} run */
function span(run) {
  const element = Object.assign(document.createElement("span"), { textContent: run.text });
  const [color, background] = [run.color, run.background].map((rgb) => `#${rgb.toString(16).padStart(6, "0")}`);
  Object.assign(element.style, { color, background, fontWeight: run.is_bold ? "bold" : "", textDecoration: run.is_underlined ? "underline" : "" });
  return element;
}

/** @param {{count: number, rows: [number, object[]][]}} changes */
function draw({ count, rows }) {
  while (screen.childElementCount > count) screen.lastChild.remove();
  while (screen.childElementCount < count) screen.append(document.createElement("div"));
  for (const [index, runs] of rows) screen.children[index].replaceChildren(...runs.map(span));
}

button.addEventListener("click", () => {
  let end = "the connection was lost";
  button.disabled = true;
  state.textContent = "";
  socket = new WebSocket(location.origin.replace("http", "ws") + location.pathname);
  socket.addEventListener("open", () => {
    send({ start: { csrf: button.dataset.csrf, ...size() } });
    keyboard.disabled = false;
    keyboard.focus();
  });
  socket.addEventListener("message", ({ data }) => {
    const message = JSON.parse(data);
    if (message.end) end = message.end;
    else draw(message);
  });
  socket.addEventListener("close", () => {
    state.textContent = `Closed: ${end}.`;
    keyboard.disabled = true;
    button.disabled = false;
    // Not the button: a key that was meant for the shell would start another.
    screen.tabIndex = -1;
    screen.focus();
  });
});

/**
 * The message for a key that the text area would not turn into input.
 * @param {KeyboardEvent} event
 */
function message({ key, shiftKey, ctrlKey, altKey, metaKey, isComposing }) {
  if (isComposing || metaKey || (shiftKey && (ctrlKey || key === "Tab" || key === "Insert"))) return undefined;
  if (shiftKey && key.startsWith("Page")) return { scroll: (key === "PageUp" ? 1 : -1) * (screen.childElementCount - 1) };
  if (Object.hasOwn(KEYS, key)) return { keys: KEYS[key] };
  // Ctrl+V pastes. Ctrl with Alt is the AltGr of Windows.
  if (ctrlKey && !altKey && /^[a-uw-z[\\\] ]$/i.test(key)) return { keys: String.fromCharCode(key.charCodeAt(0) & 31) };
  return altKey && !ctrlKey && /^[a-z.]$/.test(key) ? { keys: `\x1b${key}` } : undefined;
}

keyboard.addEventListener("keydown", (event) => {
  const found = message(event);
  if (!found) return;
  event.preventDefault();
  send(found);
});

for (const name of ["input", "compositionend"]) {
  keyboard.addEventListener(name, ({ isComposing }) => {
    if (isComposing) return;
    send({ keys: keyboard.value.replaceAll("\n", "\r") });
    keyboard.value = "";
  });
}

keyboard.addEventListener("paste", (event) => {
  event.preventDefault();
  const characters = [...event.clipboardData.getData("text")];
  while (characters.length) send({ paste: characters.splice(0, PASTE_CHARS_MAX).join("") });
});

screen.addEventListener("click", () => getSelection().isCollapsed && keyboard.focus());
screen.addEventListener("wheel", (event) => {
  if (keyboard.disabled) return;
  event.preventDefault();
  send({ scroll: -3 * Math.sign(event.deltaY) });
}, { passive: false });
new ResizeObserver(() => send({ resize: size() })).observe(screen);
