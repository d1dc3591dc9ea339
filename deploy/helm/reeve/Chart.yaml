apiVersion: v2
name: reeve
description: A strongly consistent key-value store with the etcd v3 API
type: application
version: 0.9.0
appVersion: "3.7.5-reeve.0.9.0"
kubeVersion: ">=1.27.0-0"
