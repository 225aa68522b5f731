"""Tests of Lua scripts: the interpreter's process, the dry run and the replay."""
