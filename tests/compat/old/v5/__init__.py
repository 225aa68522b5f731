"""The recorders of release 0.5.0. Their imports name its modules."""
