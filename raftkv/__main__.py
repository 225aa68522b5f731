"""Runs the command line as `python -m raftkv`. No other module imports this one."""

from raftkv_cli.__main__ import main

if __name__ == "__main__":
    main()
