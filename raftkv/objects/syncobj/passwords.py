"""Finds the password, decides whether it opens the stored state, and accepts the previous one during a change.

Invariants:
- A state belongs to another password if its snapshot does, or if it has well-formed entries and this password signed
  none of them. Beside this password's own data, other entries are a stranger's, and are skipped.
- The previous password counts only at the start, and never after a snapshot that the current one has signed.
"""

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from raftkv.errors import Corrupt, InvalidSettings
from raftkv.objects.machine.journal import holds_records
from raftkv.objects.syncobj.signed_pickle import SIGNATURE_BYTES, Signer, secret_of
from raftkv.support.text.passwords import read_password

PASSWORD: Final = "RAFTKV_SYNCOBJ_PASSWORD"
PASSWORD_FILE: Final = "RAFTKV_SYNCOBJ_PASSWORD_FILE"
PREVIOUS_PASSWORD: Final = "RAFTKV_SYNCOBJ_PREVIOUS_PASSWORD"
WRONG_PASSWORD: Final = (
    "the stored state was signed with another password, or without one, and is unchanged. Correct the password and "
    f"restart the program. To change it, start all nodes once with the old one in {PREVIOUS_PASSWORD}, which is "
    "empty if there was none"
)


def password_of(own: str | bytes | None) -> str | bytes | None:
    """Return the program's `own` password, or else the environment's. An empty one gives way, as does an empty variable.

    Raises:
        InvalidSettings: Both variables are set, or the file does not hold one password.
    """
    if own:
        return own
    password, file = os.environ.get(PASSWORD), os.environ.get(PASSWORD_FILE)
    if password and file:
        raise InvalidSettings(f"both {PASSWORD} and {PASSWORD_FILE} are set; unset one of them")
    if file:
        return read_password(Path(file), what=PASSWORD_FILE)
    return password.encode(errors="surrogateescape") if password else own


def _previous_passwords() -> list[bytes | None]:
    """Return the passwords that the environment names as the previous one."""
    previous = os.environ.get(PREVIOUS_PASSWORD)
    if previous is None:
        return []
    if not previous:  # a variable cannot distinguish no password from an empty one, and their signatures differ
        return [None, b""]
    return [previous.encode(errors="surrogateescape")]


class Keyring(Signer):
    """Signs with `secret`, and notes which passwords have signed the data that it verifies."""

    def __init__(self, secret: bytes | None) -> None:
        super().__init__(secret)
        self._previous = [Signer(secret_of(password)) for password in _previous_passwords()]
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
