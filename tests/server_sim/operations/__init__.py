"""Interrupts an operator's command at each of its steps, and checks what it leaves behind.

The script is `operation NAME FAULT STEP`; see `trial`. To add a command, subclass `Operation` in a module of `catalog`.

- `plan`: turns a script with missing words into one for each command, fault and step.
- `trial`: one interrupted command, and the rules.
- `operation`: what a trial needs to know about a command.
- `catalog`: the commands, which `registry` finds.
- `steps`: finds the steps of a running command.
- `stage`: the cluster, with its backup, and what an operator does to it.
"""
