"""The phases after the fault: waits for late work, tests that the application recovers, and adds reference runs."""
