"""The recorders of release 3.0.0. Their imports name that release's modules."""
