# After etcd/docker-compose.yml in github.com/chudaozhe/docker-compose-samples. The data directory is itself a mount point.
services:
  node:
    image: bitnami/etcd:3.5.5
    environment: ["ETCD_ADVERTISE_CLIENT_URLS=http://0.0.0.0:2379", ALLOW_NONE_AUTHENTICATION=yes]
    volumes: ["./store:/bitnami/etcd/data"]
