# After etcd/docker-compose.yml in github.com/TimothyYe/dockerfile. No peer URL is advertised.
services:
  node@N@:
    image: quay.io/coreos/etcd
    command: >
      etcd -name node@N@ -initial-cluster-state new -initial-cluster-token three
      -listen-peer-urls http://0.0.0.0:2380
      -listen-client-urls http://0.0.0.0:2379 -advertise-client-urls http://0.0.0.0:2379
      -initial-cluster node1=http://node1:2380,node2=http://node2:2380,node3=http://node3:2380
