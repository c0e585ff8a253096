"""Paxos, Multi-Paxos and Raft, and the state machine on their log."""
