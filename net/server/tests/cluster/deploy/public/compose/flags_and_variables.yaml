# After the etcd service of deployments/docker/standalone/docker-compose.yml in github.com/milvus-io/milvus.
services:
  node:
    image: quay.io/coreos/etcd:v3.5.0
    command: etcd --data-dir /etcd -listen-client-urls http://0.0.0.0:2379 -advertise-client-urls=http://127.0.0.1:2379
    volumes: ["./store:/etcd"]
    environment:
      - ETCD_SNAPSHOT_COUNT=50000
      - ETCD_QUOTA_BACKEND_BYTES=4294967296
      - ETCD_AUTO_COMPACTION_RETENTION=1000
      - ETCD_AUTO_COMPACTION_MODE=revision
