"""Only the instructions of a Dockerfile say what its image runs. These tests need no Docker."""

import pytest

from chaosctl.services.compose.image import Image, image_of
from chaosctl.services.compose.project import ComposeService


@pytest.mark.parametrize(
    "lines",
    [
        "COPY <<EOF /seed.sql\nSELECT n\n EOF\nFROM seats;\nEOF",
        "COPY <<A \\\n <<-'B.sql' /seeds/\nFROM a \\\nA\n\tFROM b\n\tB.sql",
        'run python3 <<"END"\r\nfrom os import path\r\nEND\r',
        "RUN echo 'a <<EOF' $(( 1 << 2 )) && cat <<<text",
        "# COPY <<EOF \\",
        "RUN echo \\\n# A comment.\n\n from here",
    ],
)
def test_here_documents_and_comments_are_no_instructions(lines):
    build = {"dockerfile_inline": f"FROM postgres:16\n{lines}\nCMD postgres"}
    assert image_of(ComposeService("db", {"build": build}, [])) == Image("postgres:16", ("postgres",))
