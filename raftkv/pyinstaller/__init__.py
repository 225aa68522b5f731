"""PyInstaller's hooks.

- `entry_point`: lets PyInstaller find them.
- `hook-raftkv`: what to bundle.
- `rthooks/`: what runs before the application.
"""
