# After the etcd service of example/docker-compose.yml in github.com/apache/apisix-docker.
services:
  node:
    image: bitnami/etcd:3.5.11
    environment:
      - ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379
      - ETCD_ADVERTISE_CLIENT_URLS=http://node:2379
      - ETCD_ENABLE_V2=true
      # Only because the control is etcd 3.7, which ignores the previous line, unlike the release in this image.
      - ETCD_ACCEPT_WIDER_ACCESS=enable-v2
      - ALLOW_NONE_AUTHENTICATION=yes
    volumes: ["store:/bitnami/etcd"]
