"""The sockets of all ports.

- `tls_port`: accepts and dials TLS connections, and paces their handshakes.
- `sockets`: TCP helpers for all ports.
"""
