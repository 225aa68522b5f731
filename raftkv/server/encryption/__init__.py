"""Encrypts a node's connections, with certificates or with the cluster secret.

- `peer_encryption`: encrypts a connection between nodes with the cluster secret.
- `tls`: the node's certificate and CA bundle.
- `tls_stream`: encrypts one connection with TLS.
"""
