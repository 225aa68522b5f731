"""The game day follows the manual's runbooks one after another on one cluster. README.md explains it.

::

    __main__.py    the command line
    chains.py      which procedures follow each other
    play.py        runs one chain
    procedures.py  the incidents, and the runbooks that answer them
    checks.py      what must hold after each procedure
    runbooks/      one function for each runbook
    runbook.py     ties such a function to its steps
    pages.py       reads the steps; steps.txt has their checksums
    terminal.py    runs their commands, with stand_ins.sh
    day.py         the state of one run
    machines.py    the servers and their processes, which are forked from program.py
    ledger.py      the application, and its acknowledged writes
"""
