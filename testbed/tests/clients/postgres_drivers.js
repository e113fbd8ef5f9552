// Use a database with node-postgres: named statements, and the parameters of a Prisma URL. The arguments are URLs.
const assert = require("node:assert");
const { Pool } = require("pg");

async function use(url) {
  const pool = new Pool({ connectionString: `${url}?schema=public&connection_limit=5&pgbouncer=true`, max: 15 });
  const query = (number) => pool.query({ name: "echo", text: "select $1::int as n", values: [number] });
  const results = await Promise.all(Array.from({ length: 200 }, (_, number) => query(number)));
  results.forEach((result, number) => assert.equal(result.rows[0].n, number));
  await pool.end();
}

(async () => {
  for (const url of process.argv.slice(2)) await use(url);
})();
