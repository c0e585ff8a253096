"""The part of a workload that sends a write again, to test a service that promises to apply it only once."""

from random import Random

from chaosctl.runner.workloads.workload import Invocation, Part


class RepeatedWrites(Part):
    """By default, clients send each write once."""

    def retry(self, invocation: Invocation) -> Invocation | None:
        """Return the operation to send after this one got an error or no response, or None to give up."""
        return None

    def twin(self, invocation: Invocation, random: Random) -> Invocation | None:
        """Return a probe to send at the same moment as this operation of the load, through any node."""
        return None

    def is_repeated(self, invocation: Invocation) -> bool:
        """Return whether another attempt of this write, which has not ended yet, may have taken effect."""
        return False
