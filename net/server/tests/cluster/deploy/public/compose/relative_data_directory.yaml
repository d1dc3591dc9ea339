# After docker-compose.yml in github.com/garutilorenzo/docker-etcd-cluster. The volume relies on the image's working directory.
services:
  node@N@:
    image: quay.io/coreos/etcd:v3.5.0
    volumes: ["store@N@:/store.etcd"]
    command:
      - etcd
      - --data-dir=store.etcd
      - --name=node@N@
      - --listen-peer-urls=http://0.0.0.0:2380
      - --listen-client-urls=http://0.0.0.0:2379
      - --initial-advertise-peer-urls=http://node@N@:2380
      - --advertise-client-urls=http://node@N@:2379
      - --initial-cluster-token=three
      - --initial-cluster-state=new
      - --initial-cluster=node1=http://node1:2380,node2=http://node2:2380,node3=http://node3:2380
