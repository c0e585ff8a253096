#!/usr/bin/env node
// Maelstrom's txn-rw-register, read committed: a node sends the writes of a transaction to the others in one message.
// Each node answers alone, so a partition does not stop it. It repeats a message until the other node confirms it.
// The latest write of a key wins on all nodes.
"use strict";
const RESEND_MS = 1000;
const registers = new Map();  // Each key has the time of its transaction, the node that breaks a tie, and a value.
const unconfirmed = new Map();  // Each node and transaction has its message.
let name = "", others = [], clock = 0;

function send(dest, body) {
  process.stdout.write(JSON.stringify({ src: name, dest, body }) + "\n");
}

function commit(time, node, writes) {
  for (const [key, value] of writes) {
    const old = registers.get(key);
    if (!old || time > old.time || (time === old.time && node > old.node)) registers.set(key, { time, node, value });
  }
}

function execute(operations) {
  const writes = new Map();
  const done = operations.map(([f, key, value]) => {
    if (f === "w") writes.set(key, value);
    else value = writes.has(key) ? writes.get(key) : registers.has(key) ? registers.get(key).value : null;
    return [f, key, value];
  });
  return [done, [...writes]];
}

setInterval(() => {
  for (const [node, request] of unconfirmed.values()) send(node, request);
}, RESEND_MS).unref();

require("readline").createInterface({ input: process.stdin }).on("line", (line) => {
  const { src, body } = JSON.parse(line);
  const reply = { type: body.type + "_ok", in_reply_to: body.msg_id };
  if (body.type === "init") {
    name = body.node_id;
    others = body.node_ids.filter((node) => node !== name);
  } else if (body.type === "txn") {
    const [done, writes] = execute(body.txn);
    reply.txn = done;
    // A counter alone would let an older write win after a partition.
    clock = Math.max(clock + 1, Math.round((performance.timeOrigin + performance.now()) * 1000));
    commit(clock, name, writes);
    const request = { type: "commit", time: clock, writes };
    for (const node of others) {
      unconfirmed.set(`${node} ${clock}`, [node, request]);
      send(node, request);
    }
  } else if (body.type === "commit") {
    clock = Math.max(clock, body.time);
    commit(body.time, src, body.writes);
    reply.time = body.time;
  } else if (body.type === "commit_ok") {
    unconfirmed.delete(`${src} ${body.time}`);
    return;
  }
  send(src, reply);
});
