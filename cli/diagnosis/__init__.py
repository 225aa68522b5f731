"""The former path of `checks`, for `raftkv config check`."""
