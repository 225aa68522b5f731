"""The recorders of release 0.3.0. Their imports name its modules."""
