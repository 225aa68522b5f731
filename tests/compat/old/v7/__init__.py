"""The recorders of releases 0.7.0 and 0.7.1. Their imports name those releases' modules."""
