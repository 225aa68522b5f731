"""Lock holders, watchers and task workers: processes that use the public API, and are killed and paused during a run.

::

    programs   what the processes run, and the journals that they write
    processes  starts, kills and pauses them
    workload   feeds them, injects their faults, and collects the evidence
    checker    turns the evidence into findings
"""
