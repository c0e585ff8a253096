"""What a game on real processes cannot show or do, and what that leaves of its challenge."""

from collections.abc import Iterator, Mapping

from chaosctl.node.challenge import Challenge
from chaosctl.play.game import Game

LIMITS = (
    "On real processes, you cannot stop time, send or drop a message, or see what a node stores. "
    "Lost data may show only after a heal, or when you finish."
)


def challenge_of(game: Game) -> Challenge | None:
    """Return the challenge of the game's pattern, if the player has the moves for it. A load can replace "send"."""
    challenge = _declared_challenge(game)
    if challenge and not game.is_simulated and "drop-next" in challenge.moves:
        return None
    return challenge


def limits_of(game: Game) -> str:
    """Return the sentences that tell the player how this game differs from a simulated one, or "" if it is one."""
    if game.is_simulated:
        return ""
    challenge = _declared_challenge(game)
    if challenge is None:
        return LIMITS
    if challenge_of(game) is None:
        return f"{LIMITS} The challenge of this pattern drops a message, so play it without --processes."
    if "send" in challenge.moves:
        return f"{LIMITS} The load sends the requests that the hint asks of you."
    return LIMITS


def _declared_challenge(game: Game) -> Challenge | None:
    pattern = game.plan.subject.pattern
    return pattern.challenge if pattern else None


class DataUnseenError(Exception):
    """A challenge or a card has asked for the data of real processes."""


class UnseenTables(Mapping[str, Mapping[str, Mapping[str, str]]]):
    """`Played.tables` on real processes. Empty tables would make a card report all data as lost, so any use raises."""

    def __getitem__(self, name: str) -> Mapping[str, Mapping[str, str]]:
        raise DataUnseenError

    def __iter__(self) -> Iterator[str]:
        raise DataUnseenError

    def __len__(self) -> int:
        raise DataUnseenError
