"""The text that a browser would show of an error page, whose first lines are usually a head and a style sheet."""

from contextlib import suppress
from html.parser import HTMLParser

MAX_PARSED_CHARACTERS = 100_000
"""A page is untrusted, and an error quotes only the start of its text."""

HIDDEN_ELEMENTS = ("script", "style")


def visible_text(page: str) -> str:
    """Return the title and the text of a page in one line."""
    parser = _TextParser()
    with suppress(AssertionError):  # That is how the parser rejects a malformed declaration, such as `<![x]>`.
        parser.feed(page[:MAX_PARSED_CHARACTERS] + "<br>")  # It may hold back text that no tag follows.
    return " ".join(parser.words)


class _TextParser(HTMLParser):
    def __init__(self) -> None:
        super().__init__()
        self.words: list[str] = []
        self._is_hidden = False

    def handle_starttag(self, tag: str, _attrs: object) -> None:
        self._is_hidden = tag in HIDDEN_ELEMENTS

    def handle_endtag(self, _tag: str) -> None:
        self._is_hidden = False

    def handle_data(self, data: str) -> None:
        if not self._is_hidden:
            self.words += data.split()
