"""The random operator: it runs real nodes as impatient automation would, and follows the advice that they give.

- `scripts`: draws the steps of a seed. `tests.server_sim` builds on it.
- `steps`: carries them out.
- `commands`: changes the membership, and checks the exit code.
- `rules`: the rules, and the checks of what nodes do and say.
- `rivals`: checks nodes that start empty or from a copy beside a majority.
- `copies`: makes copies and backups, and puts them back.
- `advice`: what each piece of advice asks for.
- `repair`: follows the advice until the cluster is back.
- `fleet`: what the operator knows of its cluster: who is a member, and who holds which writes.
- `hosts`: one machine, with its settings, its directory and its process.
- `network`: puts the machines on loopback or in network namespaces.
- `shell`: runs commands, and records them for the report of a failure.
- `programs`: the programs that embed a node.
- `scenarios`: scripts that have shown a bug.
"""
