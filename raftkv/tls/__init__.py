"""TLS certificates and contexts, for both nodes and clients. The node's ports are in `raftkv.server`.

- `contexts`: reads PEM files into `ssl` contexts, and explains TLS errors.
- `client`: `ClientTls`, the TLS settings of a client.
- `sockets`: a client's blocking TLS sockets.
- `authority`: a private certificate authority. Only this module imports the cryptography package.
- `renewal`: replaces the files of certificates that this authority has issued.
"""
