"""`Override`: a node's own setting that a value of `raftkv config set` overrides."""

from msgspec import Struct


class Override(Struct, frozen=True):
    """The `stored` value applies. `own` is empty if the node has none, and `is_edited` if it has changed since."""

    setting: str
    stored: str
    own: str
    is_edited: bool

    def __str__(self) -> str:
        own = f"{'edited' if self.is_edited else 'own'} value, which is {self.own or 'not set'}"
        return f"the cluster stores {self.stored} as {self.setting}, and that overrides the node's {own}"

    @property
    def advice(self) -> str:
        """The next step."""
        return f"run `raftkv config unset {self.setting}` to use the nodes' own value, or give the node the stored one"
