"""One module for each page of docs/operations, with one function for each runbook on it."""
