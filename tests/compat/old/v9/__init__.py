"""The recorders of release 2.0.0. Their imports name that release's modules."""
