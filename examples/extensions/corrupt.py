"""A fault of links, which own.toml uses. Each field of the class becomes a key of the fault."""

from chaosctl import Effect, LinkFault


class Corrupt(LinkFault):
    """Replaces a `field` of messages by 0."""

    field: str
    """Field of the message, such as `value`."""

    def impose(self, effect: Effect) -> None:
        effect.change = lambda body: body | {self.field: 0} if self.field in body else body
