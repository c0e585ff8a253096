"""An echo node with one bug. Usage: `misbehaving.py BEHAVIOUR [NODE]`. With NODE, the other nodes are correct.

The bug shows at init (`answers_init`), at the first echo (`AT_FIRST_ECHO`) or in every answer (`make_answer`). Any
other behaviour, such as "correct", has no bug. The program imports little, to start quickly.
"""

import json
import os
import signal
import sys

FLOOD_LINES = 80_000
BURST_LINES = 8_000  # About a hundred pipe buffers.
FLOOD_LINE = b"x" * 1000
LONG_LINE_BYTES = 2 << 20
DEEPLY_NESTED_LINE = b'{"src": "n2", "dest": "c1", "body": {"type": "echo_ok", "in_reply_to": 1, "echo": %b%b}}' % (
    b"[" * 2000,
    b"]" * 2000,
)
MALFORMED_LINES = (
    b"hello",
    b"",
    b"[1, 2]",
    b'{"src": "n1", "dest": "c1"}',
    b"\xff\xfe",
    b'{"src": "\xff", "dest": 7}',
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
        behaviour = behaviour.replace("restart", "init") if is_restart() else "correct"
    if behaviour == "die-at-init":
        exit_with_error()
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
    "hang": hang,
    "log": lambda: print("one echo \x1b[5mseen", file=sys.stderr, flush=True),
    "nest": lambda: write(DEEPLY_NESTED_LINE),
    "half-line": exit_mid_line,
}


def make_answer(behaviour: str, echo: dict) -> object:
    """Return the body of the answer to an echo."""
    answer = {"type": "echo_ok", "in_reply_to": echo["msg_id"], "echo": echo["echo"]}
    match behaviour:
        case "wrong":
            answer["echo"] = "wrong"
        case "answer-nothing":
            del answer["echo"]
        case "answer-wrong-type":
            answer["type"] = "thanks"
        case "wrong-reply":
            answer["in_reply_to"] += 1
        case "answer-no-object":
            return [answer]
    return answer


def main(behaviour: str, buggy_node: str | None = None) -> None:
    node = ""
    is_first_echo = True

    def reply(request: dict, body: object) -> None:
        write(json.dumps({"src": node, "dest": request["src"], "body": body}).encode())

    for line in sys.stdin:
        message = json.loads(line)
        body = message["body"]
        if body["type"] == "init":
            node = body["node_id"]
            if buggy_node not in (None, node):
                behaviour = "correct"
            if answers_init(behaviour):
                reply(message, {"type": "init_ok", "in_reply_to": body["msg_id"]})
        elif behaviour == "no-newline":
            answer = {"src": node, "dest": message["src"], "body": make_answer(behaviour, body)}
            print(json.dumps(answer), end="", flush=True)
        elif behaviour == "forward":
            write(json.dumps(message | {"dest": "n1"}).encode())
        else:
            if is_first_echo and behaviour in AT_FIRST_ECHO:
                AT_FIRST_ECHO[behaviour]()
            is_first_echo = False
            reply(message, make_answer(behaviour, body))
            if behaviour == "one-shot":
                return


if __name__ == "__main__":
    main(*sys.argv[1:])
