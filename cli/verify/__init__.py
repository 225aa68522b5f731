"""`raftkv verify`: the command-line front end of the simulator, and a determinism check for users' state machines.

::

    command             `verify` and its subcommands
    shards              `verify shards`
    machine_replicas    replica processes for `verify machine`
    machine_search      generation and shrinking of call sequences; needs hypothesis
    machine_strategies  hypothesis strategies for the argument types
"""
