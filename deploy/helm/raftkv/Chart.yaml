apiVersion: v2
name: raftkv
description: A Raft-replicated key-value store that speaks the Redis protocol
type: application
version: 3.1.0
appVersion: 3.1.0
