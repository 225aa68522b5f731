"""Scripts that have shown a bug, or that a mutant needs. They wait for states, so they reach the same situation on any machine."""

_THREE = "install n1; install n2; install n3"
_GROWN = f"{_THREE}; create n1; start n2 n3; until voter n2 n3; write"
_SYNCOBJS = "install n1 syncobj; install n2 syncobj; create n1 n2"

SCENARIOS = {
    "newcomers-list-a-first-node": f"{_THREE}; create n1; render n1 n2 n3; start n2 n3; until refused n2 n3; settle; repair",
    "programs-come-and-go": "install n1; install n2 embedded ephemeral portless; create n1; "
    "start n2; until voter n2; repair; close n2; settle; repair",
    "wiped-node-is-removed-before-it-asks-the-leader": f"{_THREE}; create n1 n2 n3; lead n2; join n3; wipe n3; start n3; "
    "until not_admitted n3; member remove n3; until stopped n3",
    "first-node-and-joiner-are-wiped": f"{_GROWN}; kill n3; wipe n1 n2; start n1 n2; until refused n1; start n3; "
    "settle; repair",
    # A surviving leader keeps its role for a moment, and only the reports of nodes without a leader are checked.
    "majority-is-wiped": f"{_THREE}; create n1 n2 n3; lead n2; wipe n2 n3; start n2 n3; settle; repair",
    "only-a-standby-has-data": f"{_THREE}; create n1 n2; standby n3; start n3; until standby n3; write; wipe n1 n2; "
    "start n1 n2; settle; repair",
    "members-have-no-client-port": "install n1; install n2 embedded portless; install n3 embedded portless; "
    "create n1 n2 n3; lead n2; member demote n3; member remove n3; repair",
    "replace-is-repeated": f"{_THREE}; create n1 n2 n3; wipe n3; start n3; repair; member replace n3",
    "wiped-node-has-a-rewritten-list": f"{_GROWN}; render n1 n2 n3; wipe n3; start n3; settle; repair",
    "contact-waits-to-form-a-cluster": f"{_THREE}; install n4; create n1; render n2 n3 n4; start n2; settle; render n3; "
    "start n3; settle",
    "reader-visits": f"{_SYNCOBJS}; read",
    "copy-waits-for-a-former-voter": f"{_THREE}; create n1 n2 n3; copy n1 early; member remove n3; wipe n3; write; "
    "revert n1 early; settle; repair",
    "copy-waits-for-a-replaced-voter": "install n1; install n2; install n3 embedded ephemeral; create n1 n2; join n3; "
    "start n3; until voter n3; write; copy n1 early; kill n3; start n3; repair; member demote n3; write; revert n1 early; "
    "settle; repair",
}
