apiVersion: v2
name: redis-raft
description: Redis or Valkey that keeps every answered write, by Raft
type: application
version: 0.6.0
appVersion: 0.6.0
kubeVersion: ">=1.28.0-0"
keywords: [redis, valkey, raft, database]
annotations:
  licenses: MIT OR Apache-2.0
