"""One trip is booked. The other fails, because its hotel is full."""

import os
from urllib.error import HTTPError
from urllib.request import urlopen


def book(hotel):
    try:
        return urlopen(f"{os.environ['BASE_URL']}/trips?hotel={hotel}", data=b"").status
    except HTTPError as error:
        return error.code


assert book("ritz") == 201
assert book("inn") == 409
