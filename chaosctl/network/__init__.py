"""The network model that both runtimes share: the only place where messages are delayed, lost or duplicated."""
