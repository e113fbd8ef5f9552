// Node.js's server and clients for the differential test. `differential.rs` describes the contract.
const http = require("node:http");
const { buffer, text } = require("node:stream/consumers");

async function serve(request, response) {
  const [path, query = ""] = request.url.slice(1).split("?");
  if (path === "echo") {
    return response.end(Buffer.concat([Buffer.from(decodeURIComponent(query)), await buffer(request)]));
  } else if (path === "stream") {
    response.write("do");
    return response.end("ne");
  } else if (path === "cookies") {
    response.setHeader("Set-Cookie", Array.from({ length: 150 }, (_, number) => `c${number}=v`));
  } else if (path === "twice") {
    response.setHeader("Content-Length", ["4", "4"]);
  } else if (path === "interim") {
    for (let number = 0; number < 20; number++) response.writeProcessing();
  } else if (Number(path)) {
    response.statusCode = Number(path);
    return response.end();
  }
  response.end("done");
}

function withHttp(method, url, body, framing) {
  return new Promise((resolve, reject) => {
    const headers = { length: { "Content-Length": body.length }, chunked: { "Transfer-Encoding": "chunked" }, expect: { Expect: "100-continue" } }[framing];
    const request = http.request(url, { method, headers, signal: AbortSignal.timeout(10000) }, (response) =>
      buffer(response).then((content) => resolve(`${response.statusCode} ${content.length}`), reject),
    );
    request.on("error", reject).end(body);
  });
}

async function withFetch(method, url, body) {
  const response = await fetch(url, { method, body: body.length ? body : undefined, signal: AbortSignal.timeout(10000) });
  return `${response.status} ${(await response.arrayBuffer()).byteLength}`;
}

async function ask(send) {
  for (const line of (await text(process.stdin)).trim().split("\n")) {
    const [method, url, size, framing] = line.split(" ");
    console.log(await send(method, url, Buffer.alloc(Number(size), "u"), framing).catch((error) => `${error.cause ?? error}`));
  }
}

const mode = process.argv[2];
if (Number(mode)) {
  http.createServer((request, response) => serve(request, response).catch(() => response.destroy())).listen(mode, "127.0.0.1");
} else {
  ask(mode === "fetch" ? withFetch : withHttp).then(() => process.exit());
}
