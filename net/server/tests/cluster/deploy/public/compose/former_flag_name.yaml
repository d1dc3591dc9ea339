# After docker-compose.yml in github.com/lazyun/docker-compose-etcd-cluster. It has a flag of etcd 3.3, and members are not named
# after their services.
services:
  node@N@:
    image: gcr.io/etcd-development/etcd
    volumes: ["./store@N@:/data"]
    command: >
      etcd --log-output stdout --data-dir=/data --name=m@N@
      --listen-peer-urls http://0.0.0.0:2380 --initial-advertise-peer-urls http://node@N@:2380
      --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://node@N@:2379
      --initial-cluster-token three --initial-cluster-state new
      --initial-cluster m1=http://node1:2380,m2=http://node2:2380,m3=http://node3:2380
