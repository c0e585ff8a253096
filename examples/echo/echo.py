#!/usr/bin/env python3
"""A node that speaks the Maelstrom protocol and returns each message. It needs only the standard library.

    chaosctl run examples/echo/echo.toml

A node reads and writes one JSON message per line on stdin and stdout. chaosctl saves its output on stderr in the run
folder (nodes/n1/stderr.log).
"""

import json
import sys


def main() -> None:
    """Answer messages until stdin ends."""
    node_id = ""
    for line in sys.stdin:
        message = json.loads(line)
        request = message["body"]
        answer = {"in_reply_to": request.get("msg_id")}
        if request["type"] == "init":
            node_id = request["node_id"]
            answer |= {"type": "init_ok"}
        elif request["type"] == "echo":
            answer |= {"type": "echo_ok", "echo": request["echo"]}
        else:
            answer |= {"type": "error", "code": 10, "text": f"{request['type']} is not for an echo node"}
        reply = {"src": node_id, "dest": message["src"], "body": answer}
        print(json.dumps(reply), flush=True)  # Flush, or the message waits in a buffer.


if __name__ == "__main__":
    main()
