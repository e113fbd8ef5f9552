// Loads the packages that the app's server imports, so that Node.js writes their compiled code to NODE_COMPILE_CACHE.
// The app's own modules are only read, because they may connect to its databases. The argument is the app's directory.
const fs = require("fs");
const path = require("path");
const { createRequire } = require("module");

const top = process.argv[2];
const load = createRequire(path.join(top, "package.json"));
const listed = Object.keys(load("./package.json").dependencies || {});

// Next.js bundles the packages of its pages, and loads these at each start.
const NEXT = [
  "cli/next-start",
  "server/lib/start-server",
  "server/lib/router-server",
  "server/lib/render-server",
  "server/config-schema",
  "server/next",
  "server/next-server",
  "compiled/commander",
  "compiled/next-server/pages.runtime.prod",
  "compiled/next-server/pages-turbo.runtime.prod",
  "compiled/next-server/app-page.runtime.prod",
  "compiled/next-server/app-page-turbo.runtime.prod",
].map((name) => `next/dist/${name}`);

function* scripts(folder) {
  for (const entry of fs.readdirSync(folder, { withFileTypes: true })) {
    const file = path.join(folder, entry.name);
    if (/^\.|^(node_modules|tests?|public)$|\.(config|test|spec)\./.test(entry.name)) continue;
    if (entry.isDirectory()) yield* scripts(file);
    else if (entry.isFile() && /\.[cm]?[jt]s$/.test(entry.name)) yield file;
  }
}

function imported() {
  const text = Array.from(scripts(top), (file) => fs.readFileSync(file, "utf8")).join("\n");
  const names = new Set(Array.from(text.matchAll(/\b(?:require\(|from|import) *["']([@\w][\w./-]*)["']/g), (found) => found[1]));
  return listed.filter((name) => names.has(name));
}

for (const name of listed.includes("next") ? NEXT : imported()) {
  try {
    load(name);
  } catch {
    // It is compiled at each start instead.
  }
}
// A package may have started a timer.
process.exit(0);
