"""Decides whether the password opens the stored state, and accepts the previous one while it is being changed.

Invariants:
- A state belongs to another password if its snapshot does, or if it has well-formed entries and this password signed
  none of them. Beside this password's own data, other entries are a stranger's, and are skipped.
- The previous password counts only at the start, and never after a snapshot that the current one has signed.
"""

from __future__ import annotations

import os
from contextlib import suppress
from typing import Final

from raftkv.errors import Corrupt
from raftkv.objects.machine.journal import holds_records
from raftkv.objects.syncobj.signed_pickle import SIGNATURE_BYTES, Signer, secret_of

PREVIOUS_PASSWORD: Final = "RAFTKV_SYNCOBJ_PREVIOUS_PASSWORD"
WRONG_PASSWORD: Final = (
    "the stored state was signed with another password, or without one, and is unchanged. Correct the password and "
    f"restart the program. To change it, start all nodes once with the old one in {PREVIOUS_PASSWORD}, which is "
    "empty if there was none"
)


class Keyring(Signer):
    """Signs with `secret`, and notes which passwords have signed the data that it verifies."""

    def __init__(self, secret: bytes | None) -> None:
        super().__init__(secret)
        previous = os.environ.get(PREVIOUS_PASSWORD)
        passwords = [] if previous is None else [previous.encode(errors="surrogateescape")] if previous else [None, b""]
        self._previous = [Signer(secret_of(password)) for password in passwords]
        self._has_own_data = False
        self._has_other_entries = False
        self.has_refused_snapshot = False
        """Whether the latest snapshot has an invalid signature."""
        self.needs_signing = False
        """Whether the state needs the previous password, until a new snapshot replaces it."""

    @property
    def is_locked_out(self) -> bool:
        """Whether the data so far belongs to another password."""
        return self.has_refused_snapshot or (self._has_other_entries and not self._has_own_data)

    def adopt_state(self) -> None:
        """Treat the state as this password's, whatever its entries are."""
        self._has_own_data = True

    def drop_previous(self) -> None:
        """Stop accepting the previous password."""
        self._previous = []

    def verify(self, signed: bytes) -> bytes:
        try:
            data, is_current = self._verify_with_any(signed)
        except Corrupt:
            self._has_other_entries |= holds_records(signed[SIGNATURE_BYTES:])
            raise
        self.needs_signing |= not is_current
        self._has_own_data = True
        return data

    def verify_snapshot(self, signed: bytes) -> bytes:
        try:
            data, is_current = self._verify_with_any(signed)
        except Corrupt as error:
            self.has_refused_snapshot = True
            raise Corrupt(WRONG_PASSWORD) from error
        self._has_own_data, self.has_refused_snapshot, self.needs_signing = True, False, not is_current
        if is_current:
            self.drop_previous()
        return data

    def _verify_with_any(self, signed: bytes) -> tuple[bytes, bool]:
        """Return the data, and whether the current password signed it."""
        try:
            return super().verify(signed), True
        except Corrupt:
            for signer in self._previous:
                with suppress(Corrupt):
                    return signer.verify(signed), False
            raise
