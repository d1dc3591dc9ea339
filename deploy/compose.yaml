# A three-member cluster, published on the local ports 2379, 22379 and 32379. See docs/operating/install.md.
# Docker's default seccomp profile blocks io_uring, which makes Reeve fall back to a thread pool for disk I/O.
# seccomp.json allows io_uring and only the other system calls that Reeve needs.
name: reeve

x-member: &member
  image: reeve
  pull_policy: never
  user: reeve
  restart: on-failure
  stop_grace_period: 30s
  security_opt:
    - no-new-privileges:true
    - seccomp:./seccomp.json
  cap_drop: [ALL]
  ulimits:
    # For --memory-mlock.
    memlock: -1
    nofile: 65536

services:
  reeve1:
    <<: *member
    # Only one service builds the shared image. Otherwise Compose may compile it three times in parallel.
    build:
      context: ..
      dockerfile: deploy/Dockerfile
      args: [COMPILE_FLAGS=--no-profile]
    hostname: reeve1
    ports: ["127.0.0.1:2379:2379"]
    volumes: ["reeve1:/var/lib/reeve"]
    command:
      - reeve
      - --name=reeve1
      - --data-dir=/var/lib/reeve/data
      - --listen-client-urls=http://0.0.0.0:2379
      - --advertise-client-urls=http://reeve1:2379
      - --listen-peer-urls=http://0.0.0.0:2380
      - --initial-advertise-peer-urls=http://reeve1:2380
      - --initial-cluster-token=reeve-compose
      - --initial-cluster=reeve1=http://reeve1:2380,reeve2=http://reeve2:2380,reeve3=http://reeve3:2380
      - --initial-cluster-state=new

  reeve2:
    <<: *member
    hostname: reeve2
    ports: ["127.0.0.1:22379:2379"]
    volumes: ["reeve2:/var/lib/reeve"]
    command:
      - reeve
      - --name=reeve2
      - --data-dir=/var/lib/reeve/data
      - --listen-client-urls=http://0.0.0.0:2379
      - --advertise-client-urls=http://reeve2:2379
      - --listen-peer-urls=http://0.0.0.0:2380
      - --initial-advertise-peer-urls=http://reeve2:2380
      - --initial-cluster-token=reeve-compose
      - --initial-cluster=reeve1=http://reeve1:2380,reeve2=http://reeve2:2380,reeve3=http://reeve3:2380
      - --initial-cluster-state=new

  reeve3:
    <<: *member
    hostname: reeve3
    ports: ["127.0.0.1:32379:2379"]
    volumes: ["reeve3:/var/lib/reeve"]
    command:
      - reeve
      - --name=reeve3
      - --data-dir=/var/lib/reeve/data
      - --listen-client-urls=http://0.0.0.0:2379
      - --advertise-client-urls=http://reeve3:2379
      - --listen-peer-urls=http://0.0.0.0:2380
      - --initial-advertise-peer-urls=http://reeve3:2380
      - --initial-cluster-token=reeve-compose
      - --initial-cluster=reeve1=http://reeve1:2380,reeve2=http://reeve2:2380,reeve3=http://reeve3:2380
      - --initial-cluster-state=new

volumes:
  reeve1:
  reeve2:
  reeve3:
