"""Tells a text that a program has drawn at random, such as a key, from a name that a person has chosen."""

import re

RUN = re.compile(r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])|\d+")
"""A word or a number. A name has long runs, as in "Oauth2Client". A random text has short ones, or is huge."""

HUGE_RUN = re.compile(r"[a-z]{20}|[A-Z]{20}|[0-9a-f-]{20}|(?=[A-Za-z]{,15}\d)[A-Za-z0-9]{16}")
MIN_MEAN_RUN_CHARS = 4
MIN_RANDOM_CHARS = 8
MIN_RANDOM_CHARS_WITH_CAPITALS = 6


def looks_random(word: str) -> bool:
    for piece in re.findall("[A-Za-z0-9]+", word):
        run_count = len(RUN.findall(piece))
        min_chars = MIN_RANDOM_CHARS if piece.islower() else MIN_RANDOM_CHARS_WITH_CAPITALS  # Spares "utf8mb4".
        if run_count > 2 and min_chars <= len(piece) < MIN_MEAN_RUN_CHARS * run_count:
            return True
    return bool(HUGE_RUN.search(word))
