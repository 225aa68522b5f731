"""The recorders of releases 0.9.0 to 1.0.0. Their imports name those releases' modules."""
