"""Programs that run on the source of a release: each folder has the recorders of one format version."""
