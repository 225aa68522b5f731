"""Runs an unedited PySyncObj program as `python -m raftkv.objects.syncobj`. No other module imports this one."""

from raftkv.objects.syncobj.launcher import main

if __name__ == "__main__":
    main()
