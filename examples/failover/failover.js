#!/usr/bin/env node
// Bank accounts, a counter, a queue and a lock. The first node that answers does all the work and copies its state to
// the other nodes. This is the bug: a node that does not answer may only be disconnected, and still serve other clients.
// With --no-failover, only node 1 ever does the work. Without it, the other nodes refuse.

const fs = require("node:fs");
const http = require("node:http");
const path = require("node:path");
const { parseArgs } = require("node:util");

const text = { type: "string" };
const { values: options } = parseArgs({
  options: { listen: text, members: text, number: text, data: text, "no-failover": { type: "boolean" } },
});
const members = options.members.split(",");
const me = Number(options.number) - 1;
const TIMEOUT = 300; // Milliseconds that a node waits for another one.

const file = path.join(options.data, "state.json");
const accounts = Object.fromEntries([...Array(10).keys()].map((number) => [`a${number}`, 100]));
let state = { version: 0, accounts, total: 0, queue: [], owner: null, token: 0 };
if (fs.existsSync(file)) state = JSON.parse(fs.readFileSync(file, "utf8"));

// Each operation changes the state and returns a status and an answer.
const operations = {
  "GET /accounts": () => [200, state.accounts],
  "POST /transfers": ({ from, to, amount }) => {
    if (state.accounts[from] < amount) return [409, "no cover"];
    state.accounts[from] -= amount;
    state.accounts[to] += amount;
    return [200, "moved"];
  },
  "GET /counter": () => [200, { total: state.total }],
  "POST /counter": ({ add }) => [200, { total: (state.total += add) }],
  "POST /queue": (message) => [200, { waiting: state.queue.push(message) }],
  "DELETE /queue": () => (state.queue.length ? [200, { message: state.queue.shift() }] : [404, "empty"]),
  "POST /lock": ({ owner }) => {
    if (state.owner !== null) return [423, "held by another owner"];
    state.owner = owner;
    return [200, { token: ++state.token }];
  },
  "DELETE /lock": (_, owner) => {
    if (state.owner !== owner) return [409, "not the owner"];
    state.owner = null;
    return [200, "released"];
  },
};

function store(next) {
  state = next;
  fs.writeFileSync(`${file}.new`, JSON.stringify(state));
  sync(`${file}.new`);
  fs.renameSync(`${file}.new`, file);
  sync(options.data);
}

function sync(name) {
  const descriptor = fs.openSync(name, "r");
  fs.fsyncSync(descriptor);
  fs.closeSync(descriptor);
}

// Ask another node. Returns a status and an answer, or null if there was none in time.
function ask(member, method, url, body) {
  const [host, port] = members[member].split(":");
  return new Promise((resolve) => {
    const content = body === null ? "" : JSON.stringify(body);
    const headers = { "x-from": String(me), "Content-Length": Buffer.byteLength(content) };
    const request = http.request({ host, port, method, path: url, headers, timeout: TIMEOUT }, (response) => {
      read(response).then((found) => resolve([response.statusCode, found]), () => resolve(null));
    });
    request.on("timeout", () => request.destroy());
    request.on("error", () => resolve(null));
    request.end(content);
  });
}

async function read(stream) {
  let received = "";
  for await (const piece of stream) received += piece;
  return received ? JSON.parse(received) : null;
}

async function work(method, url, body) {
  const [, place, name] = url.split("/");
  const operation = operations[`${method} /${place}`];
  if (!operation) return [404, "no such path"];
  const answer = operation(body, name);
  if (method !== "GET" && answer[0] === 200) {
    store({ ...state, version: state.version + 1 });
    await Promise.all(members.map((_, other) => other !== me && ask(other, "PUT", "/state", state)));
  }
  return answer;
}

async function answer(method, url, body, isForwarded) {
  if (url === "/health") return [200, "ready"];
  if (url === "/state") {
    if (body.version > state.version) store(body);
    return [200, "stored"];
  }
  for (let first = 0; first < me && !isForwarded; first++) {
    const found = await ask(first, method, url, body);
    if (found) return found;
    if (options["no-failover"]) return [504, "node 1 did not answer: perhaps done"];
  }
  return work(method, url, body);
}

const server = http.createServer(async (request, response) => {
  const body = await read(request);
  const [status, found] = await answer(request.method, request.url, body, "x-from" in request.headers);
  response.writeHead(status, { "Content-Type": "application/json" }).end(JSON.stringify(found));
});
const [host, port] = options.listen.split(":");
server.listen(Number(port), host);
