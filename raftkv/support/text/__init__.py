"""Text as people write it and read it, for both the library and the command line.

- `files`: reads text files in the encodings that editors produce, and expands ``~`` in paths.
- `streams`: does the same for input of any length, such as standard input.
- `toml`: parses a settings file.
- `passwords`: reads the files of passwords and secrets.
- `units`: parses durations such as ``500ms`` and sizes such as ``64MB``.
- `replacing`: replaces a file atomically.
- `advice`: the codes of the commands that a node's reply advises.
- `terminal`: makes users' text safe to print.
"""
