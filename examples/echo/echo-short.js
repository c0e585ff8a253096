#!/usr/bin/env node
// Maelstrom's echo, broken: a buffer that is too short cuts off the end of the text.
"use strict";
const BUFFER = 12;

require("readline").createInterface({ input: process.stdin }).on("line", (line) => {
  const { src, dest, body } = JSON.parse(line);
  const reply = { type: body.type + "_ok", in_reply_to: body.msg_id };
  if (body.type === "echo") reply.echo = body.echo.slice(0, BUFFER);
  process.stdout.write(JSON.stringify({ src: dest, dest: src, body: reply }) + "\n");
});
