// Removes the installed packages that an app cannot reach when it runs, whichever package manager has installed them.
// Arguments: the directory in which packages are installed, and that of the app.
"use strict";
const fs = require("fs");
const path = require("path");

const [top, app] = process.argv.slice(2).map((dir) => fs.realpathSync(dir));
const needed = new Set();

/** @param {string} dir A package, which is added with all that Node.js would find for its dependencies. */
function need(dir) {
  if (needed.has(dir) || !fs.existsSync(path.join(dir, "package.json"))) return;
  needed.add(dir);
  const own = JSON.parse(fs.readFileSync(path.join(dir, "package.json"), "utf8").trim() || "{}");
  for (const name of Object.keys({ ...own.dependencies, ...own.optionalDependencies, ...own.peerDependencies })) {
    for (let from = dir; from !== path.dirname(from); from = path.dirname(from)) {
      const found = path.join(from, "node_modules", name);
      if (fs.existsSync(found)) {
        need(fs.realpathSync(found));
        break;
      }
    }
  }
}

/** @param {string} dir @returns {string[]} The directories in it, without links. */
function directories(dir) {
  const entries = fs.existsSync(dir) ? fs.readdirSync(dir, { withFileTypes: true }) : [];
  return entries.filter((entry) => entry.isDirectory()).map((entry) => path.join(dir, entry.name));
}

/**
 * @param {string} dir A node_modules directory, or a scope in one.
 * @returns {string[]} Its packages. Those within a package are left out, because they may be bundled with it.
 */
function packages(dir) {
  return directories(dir).flatMap((at) => {
    const name = path.basename(at);
    if (name.startsWith("@")) return packages(at);
    // The stores of pnpm and Bun. Other hidden directories, such as .prisma, are made by the build.
    if ([".pnpm", ".bun"].includes(name)) return directories(at).flatMap((one) => packages(path.join(one, "node_modules")));
    return !name.startsWith(".") && fs.existsSync(path.join(at, "package.json")) ? [at] : [];
  });
}

[app, top].forEach(need);
const installed = [...new Set([app, top])].flatMap((dir) => packages(path.join(dir, "node_modules")));
const unused = installed.filter((at) => !needed.has(at));
unused.forEach((at) => fs.rmSync(at, { recursive: true, force: true }));
console.log(`removed ${unused.length} packages that the app does not depend on`);
