"""The screens of searches, one module per command. A search makes many runs, as a sweep does.

Most are filled in from the document that `--json` prints, and the HTML pages reuse their sentences and rows.
"""
