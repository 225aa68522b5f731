"""A continuous backup whose uploads end when the test says so."""

from raftkv.codec.status import BackupLogReport


class FakeBackup:
    """Attaches itself to a `RouterHarness`. `requests` has the applied index at each request for a confirmation."""

    def __init__(self, harness):
        self._harness = harness
        self.requests = []
        self.confirmed = 0
        self.problem = ""
        harness.router.attach_backup(self)

    def request_confirmation(self):
        self.requests.append(self._harness.replica.applied_index)
        return len(self.requests)

    def report(self):
        return BackupLogReport(1000, 0, 0, 0, self.problem)

    def confirm(self, ticket=None):
        """Confirm `ticket`, or all tickets."""
        self.confirmed = len(self.requests) if ticket is None else ticket
        self._harness.router.backup_confirmed(self._harness.now_ms)
        self._harness.flush()
