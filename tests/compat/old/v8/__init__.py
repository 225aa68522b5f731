"""The recorders of releases 0.9.0 and 0.10.0. Their imports name those releases' modules."""
