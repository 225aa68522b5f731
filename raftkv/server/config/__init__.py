"""A node's settings, and where they come from.

- `settings`: the settings that users give, and their validation.
- `effective_settings`: combines them with those that the cluster has stored.
- `overrides`: finds the own settings that therefore have no effect.
- `settings_file`: checks the keys and value types of a settings file.
- `reload`: reloads the TLS files, when they change and at SIGHUP.
"""
