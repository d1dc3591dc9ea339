# After docker-compose.yml in github.com/guessi/docker-compose-etcd. The command has only flags, and none names the volume.
services:
  node@N@:
    image: quay.io/coreos/etcd:v3.5.8
    volumes: ["store@N@:/etcd_data"]
    entrypoint: /usr/local/bin/etcd
    command:
      - --name=node@N@
      - --election-timeout=1250
      - --heartbeat-interval=250
      - --listen-peer-urls=http://0.0.0.0:2380
      - --listen-client-urls=http://0.0.0.0:2379
      - --initial-advertise-peer-urls=http://node@N@:2380
      - --advertise-client-urls=http://node@N@:2379
      - --initial-cluster-token=three
      - --initial-cluster-state=new
      - --initial-cluster=node1=http://node1:2380,node2=http://node2:2380,node3=http://node3:2380
