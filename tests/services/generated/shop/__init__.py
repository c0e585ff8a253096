"""The program of a generated service. A request passes server.py, proxy.py, sessions.py and api.py, in that order."""
