# After etcd/docker-compose.yml in github.com/guaosi/go-micro-build. It has a name, but no peer settings.
services:
  node:
    image: quay.io/coreos/etcd:v3.3.8
    command: etcd --advertise-client-urls http://0.0.0.0:2379 --listen-client-urls http://0.0.0.0:2379 -name node
