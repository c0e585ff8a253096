"""Two buyers want the last seat. Any test that sends its requests to $BASE_URL can take the place of this one."""

import os
from concurrent.futures import ThreadPoolExecutor
from urllib.error import HTTPError
from urllib.request import urlopen

SHOW = f"{os.environ['BASE_URL']}/shows/{os.environ['CHAOSCTL_ID']}"  # Each run of the scenario has its own show.


def post(url):
    try:
        return urlopen(url, data=b"").status
    except HTTPError as error:
        return error.code


assert post(f"{SHOW}?seats=1") == 201
with ThreadPoolExecutor() as pool:
    statuses = pool.map(post, [f"{SHOW}/tickets/1", f"{SHOW}/tickets/2"])
assert sorted(statuses) == [201, 409]
