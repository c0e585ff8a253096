"""A service with records, in the style and with the bug that its arguments name: PORT DATA [WORD...].

It appends each change to a log before it responds, so it survives a crash of its process. The words are:

    form        a create gets a 303 to its record, and an update or a delete a 303 to the list
    soft        a deleted record is still returned, with "deleted": true
    repeats     a proxy sends every second delete twice, beginning with the first
    skips       with `pages`, each page after the first begins one record too late
    pages       a list has seven records on each page, with a cursor, a URL, and the header Link
    lags        a list shows the records as they were three seconds ago

    forgets-deletes, forgets-index
                the bugs: a restart loses the deletes, or which records to list
"""

import json
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from socketserver import TCPServer
from urllib.parse import parse_qs, urlsplit

PAGE_SIZE = 7
LAG_S = 3


class Store:
    def __init__(self, log, words):
        self.log = log
        self.words = words
        self.records = {}
        self.ids_by_key = {}
        self.delete_count = 0
        self.index = []  # Each change, with the time from which a list shows it.
        for line in log.read_text().splitlines() if log.exists() else ():
            change = json.loads(line)
            if not (change["deleted"] and "forgets-deletes" in words):
                self.apply(change)
        if "forgets-index" in words:
            self.index.clear()

    def apply(self, change):
        self.records[change["id"]] = {"text": change["text"], "deleted": change["deleted"]}
        listed_s = time.monotonic() + (LAG_S if "lags" in self.words else 0)
        self.index.append((listed_s, change["id"], self.records[change["id"]]))
        if change["key"]:
            self.ids_by_key[change["key"]] = change["id"]

    def serve(self, method, target, body, key):
        """Return the status, the body and the headers of the response."""
        url = urlsplit(target)
        collection, _, name = url.path.strip("/").partition("/")
        if collection != "notes":
            return 404, {}, {}
        if method == "GET" and not name:
            start = int(parse_qs(url.query).get("after", ["0"])[0])
            return self.page(start + 1 if start and "skips" in self.words else start)
        if method != "GET" and key in self.ids_by_key:
            return self.done(method, self.ids_by_key[key])
        if method == "POST":
            return self.write(method, name or str(len(self.records) + 1), body, key)
        if method == "DELETE" and "repeats" in self.words:
            self.delete_count += 1
            if self.delete_count % 2:
                self.serve_record(method, name, body, key)
        return self.serve_record(method, name, body, key)

    def serve_record(self, method, name, body, key):
        record = self.records.get(name)
        is_shown = record and (not record["deleted"] or (method == "GET" and "soft" in self.words))
        if not is_shown:
            return 404, {}, {}
        if method == "GET":
            return 200, record, {}
        return self.write(method, name, body, key)

    def write(self, method, name, body, key):
        text = body["text"] if "text" in body else self.records[name]["text"]
        change = {"id": name, "text": text, "deleted": method == "DELETE", "key": key}
        with self.log.open("a") as log:
            log.write(json.dumps(change) + "\n")
        self.apply(change)
        return self.done(method, name)

    def done(self, method, name):
        headers = {"Location": f"/notes/{name}" if method == "POST" else "/notes"}
        if "form" in self.words:
            return 303, {}, headers
        return 200, {"id": int(name)}, headers

    def page(self, start):
        indexed = {name: record for listed_s, name, record in self.index if listed_s <= time.monotonic()}
        items = [record for record in indexed.values() if not record["deleted"]]
        end = start + PAGE_SIZE if "pages" in self.words else len(items)
        if end >= len(items):
            return 200, {"items": items[start:], "cursor": None}, {}
        url = f"/notes?after={end}"
        return 200, {"items": items[start:end], "cursor": end, "url": url}, {"Link": f'<{url}>; rel="next"'}


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self):
        body = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))) or "{}")
        with self.server.lock:
            status, document, headers = self.server.store.serve(self.command, self.path, body, self.headers["Key"])
        text = json.dumps(document).encode()
        self.send_response(status)
        for name, value in (headers | {"Content-Length": len(text)}).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(text)

    do_POST = do_PUT = do_DELETE = do_GET  # noqa: N815 - the names that http.server looks for.

    def log_message(self, *_):
        pass


class Server(ThreadingHTTPServer):
    request_queue_size = 128
    server_bind = TCPServer.server_bind  # Skips a reverse DNS lookup, which is slow on some Macs.

    def __init__(self, port, folder, words):
        super().__init__(("127.0.0.1", port), Handler)
        self.store = Store(Path(folder, "log"), words)
        self.lock = threading.Lock()


if __name__ == "__main__":
    Server(int(sys.argv[1]), sys.argv[2], sys.argv[3:]).serve_forever()
