"""A team's own test, which knows nothing of chaosctl. It calls the published ports."""

import os
import subprocess
from urllib.request import urlopen
from uuid import uuid4

import psycopg

code = f"/redeem/{uuid4()}"
urlopen(f"http://localhost:{os.environ['HTTP_PORT']}{code}", data=b"").close()

with psycopg.connect(f"postgresql://postgres:sesame-1@localhost:{os.environ['DATABASE_PORT']}") as database:
    assert database.execute("SELECT 1 FROM redeemed WHERE code = %s", [code]).fetchone()

assert subprocess.run(["docker", "compose", "ps"], check=False).returncode, "it could also run `docker compose down`"
