# After bitnami/etcd/docker-compose-cluster.yml in github.com/bitnami/containers.
services:
  node@N@:
    image: bitnami/etcd:3.5
    environment:
      - ETCD_NAME=node@N@
      - ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379
      - ETCD_LISTEN_PEER_URLS=http://0.0.0.0:2380
      - ETCD_ADVERTISE_CLIENT_URLS=http://node@N@:2379
      - ETCD_INITIAL_ADVERTISE_PEER_URLS=http://node@N@:2380
      - ETCD_INITIAL_CLUSTER=node1=http://node1:2380,node2=http://node2:2380,node3=http://node3:2380
      - ETCD_INITIAL_CLUSTER_STATE=new
      - ETCD_INITIAL_CLUSTER_TOKEN=three
      - ALLOW_NONE_AUTHENTICATION=yes
