"""The recorders of releases 0.9.0 to 0.12.0. Their imports name those releases' modules."""
