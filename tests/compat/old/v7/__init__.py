"""The recorders of release 0.7.0. Their imports name its modules."""
