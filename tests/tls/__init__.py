"""Tests of TLS: certificates, the clients and the ports of a node."""
