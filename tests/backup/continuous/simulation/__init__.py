"""A seeded simulation of many runs of a program on one backup location. See docs/internals/testing.md.

=========  ====================================================================
scheduler  threads and clocks on virtual time, put in place of the real ones
store      the location, whose requests fail, hang, tear and lose their replies
instance   one process: the shipped backup code around a state machine
rollbacks  the command that rolls the location back, and its rules
old_disks  starts on a disk that later runs have left behind, and their rules
recoveries a recovery that keeps the location, `backup prune`, and their rules
checker    the rules
life       the random events
deploys    other events and rules, for a program with `take_over`
=========  ====================================================================
"""
