"""The seeds of the cluster simulation that CI runs. They are chosen by what they cover.

- `seeds.txt`: the chosen seeds. `coverage`: reads them, and says what a seed covers.
- `scenarios`: fixed swarms for the rarest hazards.
- `candidates`: runs other seeds. `choice`: picks cheap ones that cover the most. `make seeds` does both.
"""
