// node-persist behind HTTP. One request runs at a time, so only a crash can come between the steps of a write.
const http = require("node:http");
const { text } = require("node:stream/consumers");
const storage = require("node-persist");

const [port, dir] = process.argv.slice(2);

async function handle(request, response) {
  if (request.method === "PUT") await storage.setItem(request.url, await text(request));
  const value = await storage.getItem(request.url);
  response.writeHead(value === undefined ? 404 : 200).end(value);
}

let last = storage.init({ dir, writeQueue: false });
http
  .createServer((request, response) => {
    last = last.then(() => handle(request, response)).catch((error) => response.writeHead(500).end(String(error)));
  })
  .listen(port, "127.0.0.1");
