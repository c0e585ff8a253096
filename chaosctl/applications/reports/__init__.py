"""Shows the findings of a search in the terminal, on a page and in CI."""
