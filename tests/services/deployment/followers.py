"""A service whose nodes all name n1 as their leader."""

NAMES_N1 = """
import http.server, json, os, sys
address, name, data, rule = sys.argv[1:]
starts = len(os.listdir(data)) + 1
open(f"{data}/{starts}", "w").close()
knows = name == "n1" or {"always": True, "forgets": starts != 2, "never": False}[rule]

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200 if name == "n1" or self.path == "/health" else 503)
        self.end_headers()
        self.wfile.write(json.dumps({"me": name, "cluster": {"head": "n1" if knows else None}}).encode())

host, port = address.split(":")
http.server.ThreadingHTTPServer((host, int(port)), Handler).serve_forever()
"""
"""n1 leads for ever. Its followers answer 503, and name it by a rule."""


def write_followers(folder, rule, comparison='same = ["me", "cluster.head"]'):
    """Write an experiment in which n3 restarts, and return its file."""
    (folder / "node.py").write_text(NAMES_N1)
    (folder / "named.toml").write_text(f"""
        duration = "1500ms"
        grace = "0s"
        recovery_timeout = "{3 if rule == "forgets" else 60}s"
        wait_for_recovery = true
        faults = [{{ kind = "crash", target = "n3", at = "1s", restart_after = "100ms" }}]
        system.service.start = ["python3", "node.py", "{{listen:8080}}", "{{name}}", "{{data}}", "{rule}"]
        system.service.ready = "http://{{listen:8080}}/health"
        system.service.leader = {{ get = "/status", {comparison} }}
    """)
    return folder / "named.toml"
