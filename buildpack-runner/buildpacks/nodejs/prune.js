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

/**
 * @param {string} dir
 * @param {boolean} holdsPackages Whether the directories in it are installed packages.
 * @returns {number} The number of packages removed below it.
 */
function sweep(dir, holdsPackages) {
  let removed = 0;
  for (const entry of fs.readdirSync(dir, { withFileTypes: true })) {
    const at = path.join(dir, entry.name);
    if (!entry.isDirectory()) continue;
    if (entry.name === "node_modules" || (holdsPackages && entry.name.startsWith("@"))) {
      removed += sweep(at, true);
    } else if (entry.name.startsWith(".")) {
      // The stores of pnpm and Bun. Others, such as .prisma and .output, are made by the build.
      if ([".pnpm", ".bun"].includes(entry.name)) removed += sweep(at, false);
    } else if (holdsPackages) {
      // Packages within a package that stays may be bundled with it.
      if (!needed.has(at) && fs.existsSync(path.join(at, "package.json"))) {
        fs.rmSync(at, { recursive: true, force: true });
        removed += 1;
      }
    } else if (dir.includes("/node_modules/") || isInstalledIn(at)) {
      removed += sweep(at, false);
    }
  }
  return removed;
}

/** @param {string} dir Whether it may lead to packages of the workspace, and not to those in a build's output. */
function isInstalledIn(dir) {
  return !["dist", "build", "out", "standalone"].includes(path.basename(dir));
}

[app, top].forEach(need);
console.log(`removed ${sweep(top, false)} packages that the app does not depend on`);
