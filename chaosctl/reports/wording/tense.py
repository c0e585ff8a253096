"""Puts evidence into the present tense. Checks word their evidence in the past, as part of a finding.

A table lists the verbs, because English has no rule for them. A sentence with another verb stays as it is.
"""

import re

PRESENT_BY_PAST = {
    "aborted": "aborts",
    "accepted": "accepts",
    "acknowledged": "acknowledges",
    "appended": "appends",
    "applied": "applies",
    "became": "becomes",
    "began": "begins",
    "came": "comes",
    "cleared": "clears",
    "committed": "commits",
    "completed": "completes",
    "counted": "counts",
    "crashed": "crashes",
    "created": "creates",
    "decided": "decides",
    "deleted": "deletes",
    "discarded": "discards",
    "dropped": "drops",
    "exited": "exits",
    "failed": "fails",
    "followed": "follows",
    "found": "finds",
    "granted": "grants",
    "had": "has",
    "knew": "knows",
    "learned": "learns",
    "listed": "lists",
    "prepared": "prepares",
    "promised": "promises",
    "read": "reads",
    "received": "receives",
    "rejected": "rejects",
    "removed": "removes",
    "repeated": "repeats",
    "replaced": "replaces",
    "reported": "reports",
    "responded": "responds",
    "resynced": "resyncs",
    "returned": "returns",
    "sent": "sends",
    "served": "serves",
    "sold": "sells",
    "started": "starts",
    "told": "tells",
    "took": "takes",
    "updated": "updates",
    "voted": "votes",
    "was": "is",
    "wrote": "writes",
}

_FIRST_VERB = re.compile(rf"\b(?:{'|'.join(PRESENT_BY_PAST)})\b")


def in_present_tense(sentence: str) -> str:
    """Return a sentence with the first verb of each main clause in the present tense."""
    if sentence[:1].isdigit():  # In "1 acknowledged write was lost", the first word of the table is no verb.
        return sentence
    clauses = re.split(r"(, and |, but |, so | and (?=\w+ed\b))", sentence)
    return "".join(_FIRST_VERB.sub(lambda verb: PRESENT_BY_PAST[verb[0]], clause, count=1) for clause in clauses)
