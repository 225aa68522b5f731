"""A leading router with users, on which requests are answered at once."""

from raftkv.kv.replies import Failure
from tests.node.router.harness import RouterHarness


class Users(RouterHarness):
    """A leader, unless `leads` is false. Connection 1 belongs to the default user."""

    def __init__(self, *, leads=True, **settings):
        super().__init__(**settings)
        self._connections = 1
        if leads:
            self.lead()
            self.run("DEL nothing")  # the first entry raises the machine version

    def run(self, *lines, connection=1):
        """Submit requests together, complete them, and return the replies."""
        before = len(self.answers(connection))
        self.do(*lines, connection=connection)
        for _ in range(len(lines) + 1):
            if len(self.answers(connection)) - before >= len(lines):
                break
            self.commit()
            self.confirm()
        return self.answers(connection)[before:]

    def codes(self, *lines, connection=1):
        """Like `run`, but return the code of each error, and "ok" for any other reply."""
        return [one.code if isinstance(one, Failure) else "ok" for one in self.run(*lines, connection=connection)]

    def connect(self):
        """Open a connection and return its id."""
        self._connections += 1
        self.router.open(self._connections, "127.0.0.1:1")
        return self._connections

    def user(self, name, rules):
        """Create a user, and return a connection on which it has logged in."""
        assert self.codes(f"ACL SETUSER {name} on >pw {rules}") == ["ok"]
        number = self.connect()
        assert self.codes(f"AUTH {name} pw", connection=number) == ["ok"]
        return number

    def is_closed(self, number):
        """Return whether the router has closed a connection."""
        return any(close for connection, _, _, close in self.deliveries if connection == number)
