"""Reports for CI jobs and programs: Markdown, JUnit, GitHub annotations and JSON."""
