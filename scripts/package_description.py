"""Turn the README into the description that a package index shows. Hatchling calls this in each build.

An index has only that one page, so a relative link leads nowhere. The workflow `release` sets CHAOSCTL_REPOSITORY to
the address of the repository, and links and pictures then lead to the files of this version's tag. Without an address,
a link becomes its text, and a picture is left out.
"""

import os
import re
from pathlib import Path
from typing import Any

from hatchling.metadata.plugin.interface import MetadataHookInterface

RELATIVE_LINK = re.compile(r"(?P<picture>!?)\[(?P<text>[^\]]*)\]\((?P<file>[^):#]*)(?P<anchor>(?:#[^)]*)?)\)")


class DescriptionHook(MetadataHookInterface):
    """Supplies `readme`, which pyproject.toml declares as dynamic."""

    def update(self, metadata: dict[str, Any]) -> None:
        readme = Path(self.root, "README.md").read_text("utf-8")
        repository = os.environ.get("CHAOSCTL_REPOSITORY", "")
        text = description(readme, repository, tag=f"v{metadata['version']}")
        metadata["readme"] = {"content-type": "text/markdown", "text": text}


def description(readme: str, repository: str, tag: str) -> str:
    """Return the README without relative links."""

    def replace(link: re.Match[str]) -> str:
        if not repository:
            return "" if link["picture"] else link["text"]
        view = "raw" if link["picture"] else "blob"
        file = link["file"] or "README.md"
        return f"{link['picture']}[{link['text']}]({repository}/{view}/{tag}/{file}{link['anchor']})"

    return RELATIVE_LINK.sub(replace, readme)
