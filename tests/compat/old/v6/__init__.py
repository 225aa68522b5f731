"""The recorders of release 0.6.0. Their imports name its modules."""
