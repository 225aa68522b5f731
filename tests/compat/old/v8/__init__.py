"""The recorders of release 0.9.0. Their imports name that release's modules."""
