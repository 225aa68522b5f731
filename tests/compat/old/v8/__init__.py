"""The recorders of releases 0.9.0 to 0.11.0. Their imports name those releases' modules."""
