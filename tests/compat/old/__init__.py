"""Programs that run on the source of release 0.1.0, never on today's. Their imports name that release's modules: do not rename them."""
