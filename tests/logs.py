"""Reads and writes the files of a run as standard tools do, compressed or not."""

import gzip


def read_log(path):
    return gzip.decompress(path.read_bytes()) if path.suffix == ".gz" else path.read_bytes()


def write_log(path, content):
    path.write_bytes(gzip.compress(content) if path.suffix == ".gz" else content)
