"""End-to-end conformance: a real redis-server and a real raftkv cluster must reply to the same requests with the same
bytes."""
