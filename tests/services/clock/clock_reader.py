"""Usage: clock_reader.py PORT LOG. Logs how far each way to read the wall clock is from the monotonic clock."""

import ctypes
import os
import struct
import subprocess
import sys
import threading
import time
from http.server import HTTPServer, SimpleHTTPRequestHandler

SYS_CLOCK_GETTIME = 228

libc = ctypes.CDLL(None)


def log(way, read):
    before, wall, after = time.monotonic(), read(), time.monotonic()
    with open(sys.argv[2], "a") as file:
        file.write(f"{way} {wall - after} {wall - before}\n")


def from_c(call, unit_s):
    result = (ctypes.c_long * 2)()
    call(result)
    return result[0] + result[1] * unit_s


def after_timed_wait():
    deadline = struct.pack("qq", *divmod(time.time_ns() + 20_000_000, 10**9))
    libc.sem_timedwait(ctypes.create_string_buffer(32), deadline)
    return time.time()


def wait_forever():
    while True:  # A wait during which the clock goes back lasts that much longer, so each has its own thread.
        threading.Thread(target=log, args=("wait", after_timed_wait)).start()
        time.sleep(0.1)


if __name__ == "__main__":
    log("start", time.time)
    if os.fork():
        threading.Thread(target=wait_forever).start()
        HTTPServer(("127.0.0.1", int(sys.argv[1])), SimpleHTTPRequestHandler).serve_forever()
    while True:
        log("fork", time.time)
        log("exec", lambda: float(subprocess.check_output(["date", "+%s.%N"])))
        log("time", lambda: libc.time(None))
        log("gettimeofday", lambda: from_c(lambda result: libc.gettimeofday(result, None), 1e-6))
        log("syscall", lambda: from_c(lambda result: libc.syscall(SYS_CLOCK_GETTIME, 0, result), 1e-9))
        time.sleep(0.05)
