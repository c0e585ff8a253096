"""Render results for terminals, Markdown, HTML, JSON, JUnit and GitHub Actions.

A result is that of one run, or of a search. A search is a command that makes many runs: `sweep`, `explore`, `compare`
or `shrink`. Reports only show a verdict, and never decide one.

- `story`, `facts`, `evidence` and `summary` decide what the report of a run says.
- `sequence/` draws its sequence diagram.
- `terminal/`, `ci/` and `html/` lay all that out.
- `searches/` describes the result of each search.

The tested programs write part of the text, so it may contain terminal escapes. All such text passes through
`chaosctl.support.text.printable`, which escapes control characters and limits the length.
"""
