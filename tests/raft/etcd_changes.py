"""Replays the membership-change scripts of etcd's Raft library, and compares the final state.

The two cores deliberately differ along the way, so only the final voters, learners and leader are compared. In etcd a
configuration takes effect when it is applied; here, when it is in the log. Here a new node must be a learner before it
votes, the joint phase is always used and ends automatically, and a removed leader transfers leadership.
"""

import re

from raftkv.errors import Busy, Refused
from raftkv.raft.changes import Change
from raftkv.raft.ready import Role
from raftkv.raft.types import EntryId
from tests.raft.etcd_notation import in_their_words, translated
from tests.raft.etcd_script import ELECTION_TICKS, Replay, Step


class ChangingReplay(Replay):
    """Replays one script on one network."""

    early = 0
    """The number of nodes that were started before the script adds them."""

    def run(self, steps: list[Step]) -> None:
        """Run all steps, let the network settle, and compare."""
        for step in steps:
            words = step.command.split()
            options = dict(word.split("=", 1) for word in words[1:] if "=" in word)
            getattr(self, "do_" + words[0].replace("-", "_"))(
                step, [word for word in words[1:] if "=" not in word], options
            )
        for _ in range(2 * ELECTION_TICKS):
            self._pass(steps[-1])
        self._compare_end(steps)

    def _pass(self, step: Step) -> None:
        """Advance the leader by one heartbeat interval."""
        leader = self.network.leader()
        if leader is not None:
            leader.raft.tick()
        self.do_stabilize(step, [], {})

    def do_add_nodes(self, step: Step, words: list[str], options: dict[str, str]) -> None:
        """add-nodes 1: skips the nodes that already exist."""
        super().do_add_nodes(step, [str(int(words[0]) - self.early)], options)
        self.early = 0

    def do_campaign(self, step: Step, words: list[str], options: dict[str, str]) -> None:
        """campaign 1: ignored by a non-voter."""
        if self.network[f"n{words[0]}"].raft.may_campaign:
            super().do_campaign(step, words, options)

    def do_propose(self, step: Step, words: list[str], options: dict[str, str]) -> None:
        """propose 1 data: either core may reject it."""
        try:
            super().do_propose(step, words, options)
        except Refused:
            assert self.network[f"n{words[0]}"].raft.node not in self.network[f"n{words[0]}"].raft.configuration.voters

    def do_raft_state(self, step: Step, words: list[str], options: dict[str, str]) -> None:
        """raft-state: compared only at the end."""

    def do_transfer_leadership(self, step: Step, words: list[str], options: dict[str, str]) -> None:
        """transfer-leadership from=1 to=4: transfers from the current leader."""
        leader = self.network.leader()
        assert leader is not None
        leader.raft.transfer_leadership(f"n{options['to']}")

    def do_propose_conf_change(self, step: Step, words: list[str], options: dict[str, str]) -> None:
        """propose-conf-change 1 v2 r1: an empty change leaves the joint phase, which this core does automatically.

        The joint phase is therefore already over here when etcd rejects another change because of it.
        """
        node = self.network[f"n{words[0]}"]
        if not words[1:] or any("ignoring conf change" in line for line in step.output):
            return
        change = translated(tuple(words[1:]), node.raft.configuration)
        try:
            node.raft.propose_change(change)
        except Busy:
            self._let_learn(step, change)
            node.raft.propose_change(change)

    def _let_learn(self, step: Step, change: Change) -> None:
        leader = self.network.leader()
        self.do_stabilize(step, [], {})
        leader = leader or self.network.leader()
        assert leader is not None
        new = tuple(voter for voter in change.voters if voter.id not in leader.raft.configuration.voters)
        for voter in new:
            if voter.id not in self.network.nodes:
                super().do_add_nodes(step, ["1"], {})
                self.early += 1
        leader.raft.propose_change(Change(standbys=new))
        for _ in range(2):
            self._pass(step)

    def _compare_end(self, steps: list[Step]) -> None:
        leader, last = self.network.leader(), steps[-1]
        assert leader is not None
        output = [line for step in steps for line in step.output]
        switched = [
            found[1] for line in output if (found := re.search(r"switched to configuration (voters=\(.+)", line))
        ]
        if switched:
            self._compare(last, leader.name, "configuration", switched[-1], in_their_words(leader.raft.configuration))
        states = {
            found[1]: found.groups() for line in output if (found := re.match(r"(\d+): State(\w+) \((.+)\) Term", line))
        }
        for number, (_, role, votes) in states.items():
            self._compare(
                last, f"n{number}", "vote", votes == "Voter", f"n{number}" in leader.raft.configuration.voters
            )
            if (role, votes) == ("Leader", "Voter"):
                self._compare(last, f"n{number}", "role", Role.LEADER, self.network[f"n{number}"].raft.role)
        self._compare(last, leader.name, "own vote", True, leader.name in leader.raft.configuration.voters)
        self._compare(
            last, leader.name, "commit", EntryId(leader.raft.committed, 0), EntryId(leader.raft.last_index, 0)
        )
