"""The recorders of release 0.4.0. Their imports name its modules."""
