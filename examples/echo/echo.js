#!/usr/bin/env node
// A node that speaks the Maelstrom protocol and returns each message. It needs no package.
//
//     chaosctl run examples/echo/echo-js.toml
//
// It reads and writes one JSON message per line. Output on stderr is in nodes/n1/stderr.log of the run folder.
"use strict";

let nodeId = "";

function reply(request, body) {
  const message = { src: nodeId, dest: request.src, body: { ...body, in_reply_to: request.body.msg_id } };
  process.stdout.write(JSON.stringify(message) + "\n");
}

require("node:readline")
  .createInterface({ input: process.stdin })
  .on("line", (line) => {
    const request = JSON.parse(line);
    const { type, node_id, echo } = request.body;
    if (type === "init") {
      nodeId = node_id;
      reply(request, { type: "init_ok" });
    } else if (type === "echo") {
      reply(request, { type: "echo_ok", echo });
    } else {
      reply(request, { type: "error", code: 10, text: `${type} is not for an echo node` });
    }
  });
