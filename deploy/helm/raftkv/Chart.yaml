apiVersion: v2
name: raftkv
description: A Raft-replicated key-value store that speaks the Redis protocol
type: application
version: 0.12.0
appVersion: 0.12.0
