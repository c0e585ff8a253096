"""Render runs and searches for terminals, Markdown, HTML, JSON, JUnit and GitHub Actions.

`story`, `evidence` and `summary` decide what a run's report says, and the other modules lay it out. Reports never
decide a verdict. All untrusted text passes through `chaosctl.text.printable`.
"""
