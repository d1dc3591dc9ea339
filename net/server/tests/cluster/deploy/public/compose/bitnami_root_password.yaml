# After etcd/docker-compose.yml in github.com/keepchen/docker-compose. It has a password although it allows none, and advertises
# a name that does not resolve.
services:
  node:
    image: bitnami/etcd:3.6.3
    environment:
      - ETCD_ROOT_PASSWORD=secret
      - ETCD_LOG_LEVEL=warn
      - ETCD_ADVERTISE_CLIENT_URLS=http://other:2379
      - ALLOW_NONE_AUTHENTICATION=yes
