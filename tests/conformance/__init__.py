"""End-to-end conformance: a real raftkv cluster must reply as a real redis-server does, and its registry as a real
etcd does."""
