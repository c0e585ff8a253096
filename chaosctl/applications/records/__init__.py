"""What a search records. Every other part of `applications/` writes or reads these types."""
