"""The parts of the drills that run in processes of their own."""
