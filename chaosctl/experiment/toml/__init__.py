"""From the text of a TOML file to tables with positions and errors, and back."""
