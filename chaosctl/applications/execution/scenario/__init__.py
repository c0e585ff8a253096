"""Replays the user's scenario up to the request under test, and predicts later requests. Start at `playback.py`."""
