"""An echo node with one bug. Usage: `misbehaving.py BEHAVIOUR [NODE]`. With NODE, the other nodes are correct.

It imports little, to start quickly.
"""

import json
import os
import signal
import sys

FLOOD_LINES = 80_000
BURST_LINES = 8_000  # About a hundred pipe buffers.
FLOOD_LINE = b"x" * 1000
LONG_LINE_BYTES = 2 << 20
NESTED = b'{"src": "n2", "dest": "c1", "body": {"type": "echo_ok", "in_reply_to": 1, "echo": %b%b}}' % (
    b"[" * 2000,
    b"]" * 2000,
)
MALFORMED_LINES = (
    b"hello",
    b"",
    b"[1, 2]",
    b'{"src": "n1", "dest": "c1"}',
    b"\xff\xfe",
    b'{"src": "n1", "dest": "c1", "body": 7}',
)


def write(data: bytes) -> None:
    """Write a line to stdout, retrying after partial writes."""
    rest = memoryview(data + b"\n")
    while rest:
        rest = rest[os.write(1, rest) :]


def write_malformed() -> None:
    for line in MALFORMED_LINES:
        write(line)


def write_unknown_dest() -> None:
    write(b'{"src": "n1", "dest": "n99", "body": {"type": "hello"}}')


def write_unknown_src() -> None:
    write(b'{"src": "n99", "dest": "n1", "body": {"type": "hello", "msg_id": 0}}')


def write_flood(lines: int) -> None:
    for _ in range(0, lines, 100):
        write(b"\n".join([FLOOD_LINE] * 100))


def leave_child() -> None:
    """Fork two children that ignore SIGTERM. The second leaves the node's process group."""
    for leaves_group in (False, True):
        child = os.fork()
        if child:
            print(child, file=sys.stderr, flush=True)
        else:
            signal.signal(signal.SIGTERM, signal.SIG_IGN)
            if leaves_group:
                os.setsid()
            hang()


def exit_with_error() -> None:
    print("the disk is \x1b[5mon fire", file=sys.stderr)
    sys.exit(7)


def exit_mid_line() -> None:
    os.write(1, b'{"src": "n1", "de')
    sys.exit(0)


def hang() -> None:
    signal.pause()


def is_restart() -> bool:
    """Return whether this node has been started in its folder before, and leave a mark."""
    try:
        os.close(os.open("started", os.O_CREAT | os.O_EXCL))
    except FileExistsError:
        return True
    return False


def answers_init(behaviour: str) -> bool:
    """Misbehave at init if asked to, and return whether to send init_ok."""
    if behaviour.endswith("-at-restart"):
        behaviour = behaviour.replace("restart", "init") if is_restart() else ""
    if behaviour == "die-at-init":
        exit_with_error()
    if behaviour == "die-and-hang-at-init":
        hang()
    if behaviour == "greets":
        write(b"Hello, I am \x1b[5mready")
    return behaviour not in {"silent-at-init", "greets"}


AT_FIRST_ECHO = {
    "malformed": write_malformed,
    "long-line": lambda: write(b"y" * LONG_LINE_BYTES),
    "unknown-dest": write_unknown_dest,
    "unknown-src": write_unknown_src,
    "flood": lambda: write_flood(FLOOD_LINES),
    "burst": lambda: write_flood(BURST_LINES),
    "leave-child": leave_child,
    "flood-stderr": lambda: sys.stderr.write("y" * 500_000),
    "die": exit_with_error,
    "die-and-hang-at-restart": exit_with_error,
    "hang": hang,
    "log": lambda: print("one echo \x1b[5mseen", file=sys.stderr, flush=True),
    "nest": lambda: write(NESTED),
    "half-line": exit_mid_line,
}


def main(behaviour: str, only: str = "") -> None:
    node, echoes = "", 0
    for line in sys.stdin:
        message = json.loads(line)
        request = message["body"]
        answer = {"type": request["type"] + "_ok", "in_reply_to": request["msg_id"]}
        if request["type"] == "init":
            node = request["node_id"]
            if only and node != only:
                behaviour = ""
            if not answers_init(behaviour):
                continue
        elif behaviour == "forward":
            write(json.dumps(message | {"dest": "n1"}).encode())
            continue
        else:
            echoes += 1
            answer["echo"] = "wrong" if behaviour == "wrong" else request["echo"]
            if echoes == 1 and behaviour in AT_FIRST_ECHO:
                AT_FIRST_ECHO[behaviour]()
            if behaviour == "answer-nothing":
                del answer["echo"]
            if behaviour == "answer-wrong-type":
                answer["type"] = "thanks"
            if behaviour == "wrong-reply":
                answer["in_reply_to"] += 1
            if behaviour == "answer-no-object":
                answer = [answer]
        write(json.dumps({"src": node, "dest": message["src"], "body": answer}).encode())
        if behaviour == "one-shot" and request["type"] == "echo":
            return


if __name__ == "__main__":
    main(*sys.argv[1:])
