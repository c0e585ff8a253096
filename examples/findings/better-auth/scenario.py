"""A user signs up, and later signs in with a magic link."""

import json
import os
from urllib.request import Request, urlopen

NAME = os.environ["CHAOSCTL_ID"]
EMAIL = f"{NAME}@example.com"


def call(path, **body):
    data = json.dumps(body).encode() if body else None
    return json.load(urlopen(Request(os.environ["BASE_URL"] + path, data, {"Content-Type": "application/json"})))


call("/api/auth/sign-up/email", name="Ann", email=EMAIL, password="test-password")  # noqa: S106
call("/api/auth/sign-in/magic-link", email=EMAIL)
token = call(f"/inbox?{NAME}")["token"]
assert call(f"/api/auth/magic-link/verify?token={token}")["user"]["email"] == EMAIL
