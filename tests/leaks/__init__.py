"""An idle node is silent, and short visits leave nothing behind."""
