"""The commands of several steps. Each module of this package declares some subclasses of `Operation`."""
