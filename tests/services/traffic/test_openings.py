"""The first bytes of real clients and servers show the kind of the server."""

from pathlib import Path

import pytest

from chaosctl.services.traffic.decoder import PARSERS
from chaosctl.services.traffic.openings import kind_that_opens_with
from tests.services.traffic.wire import load_recording, server_kind_of

RECORDINGS = sorted(file.name.partition(".")[0] for file in Path(__file__).with_name("recordings").glob("*-*"))


@pytest.mark.parametrize("name", RECORDINGS)
def test_a_connection_opens_as_those_to_its_kind_of_server_do(name):
    (_from_client, data), *_ = load_recording(name)
    kind = server_kind_of(name)

    assert kind_that_opens_with(data) == (kind if kind in PARSERS else None)
