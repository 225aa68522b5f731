"""The recorders of releases 0.7.0 to 0.8.0. Their imports name those releases' modules."""
