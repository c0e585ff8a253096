"""The operations of an HTTP service, and the client that sends them."""
