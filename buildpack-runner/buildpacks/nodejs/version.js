// Fetch the newest official release of Node.js that fits a range. Arguments: the range, where its archive goes.
const crypto = require("crypto"), fs = require("fs"), semver = require("semver");
// npm's own client, which knows of proxies.
const fetch = require("make-fetch-happen");

const [range, file] = process.argv.slice(2);
const mirror = process.env.NODE_MIRROR;

async function get(path) {
  const answer = await fetch(`${mirror}/${path}`, { timeout: 120000 });
  if (!answer.ok) throw new Error(`${path}: status ${answer.status}`);
  return answer.buffer();
}

async function main() {
  const all = JSON.parse(await get("index.json"));
  const fitting = all.filter((one) => semver.satisfies(one.version, range));
  fitting.sort((one, other) => semver.rcompare(one.version, other.version));
  const { version } = fitting.find((one) => one.lts) || fitting[0] || {};
  if (!version) throw new Error(`no matching version found; available major versions: ${[...new Set(all.map((one) => semver.major(one.version)))].join(", ")}`);
  const name = `node-${version}-linux-${process.arch}.tar.gz`;
  const [archive, sums] = [await get(`${version}/${name}`), await get(`${version}/SHASUMS256.txt`)];
  if (!sums.includes(`${crypto.createHash("sha256").update(archive).digest("hex")}  ${name}`)) throw new Error(`checksum mismatch for ${name}`);
  fs.writeFileSync(file, archive);
}

main().catch((error) => {
  console.log(error.code || error.message);
  process.exit(1);
});
