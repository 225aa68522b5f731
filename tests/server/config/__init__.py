"""The settings that a cluster stores, and the agreement of its voters on the backup."""
