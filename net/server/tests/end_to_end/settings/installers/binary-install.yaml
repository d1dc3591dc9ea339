name: 'k8s-master01'
data-dir: @DIR@/data
wal-dir: @DIR@/data/wal
snapshot-count: 5000
heartbeat-interval: 100
election-timeout: 1000
quota-backend-bytes: 0
listen-peer-urls: 'https://127.0.0.1:@PEER@'
listen-client-urls: 'https://127.0.0.1:@CLIENT@,http://127.0.0.1:@HTTP@'
max-snapshots: 3
max-wals: 5
cors:
initial-advertise-peer-urls: 'https://127.0.0.1:@PEER@'
advertise-client-urls: 'https://127.0.0.1:@CLIENT@'
discovery:
discovery-fallback: 'proxy'
discovery-proxy:
discovery-srv:
initial-cluster: 'k8s-master01=https://127.0.0.1:@PEER@'
initial-cluster-token: 'etcd-k8s-cluster'
initial-cluster-state: 'new'
strict-reconfig-check: false
enable-v2: true
enable-pprof: true
proxy: 'off'
proxy-failure-wait: 5000
proxy-refresh-interval: 30000
proxy-dial-timeout: 1000
proxy-write-timeout: 5000
proxy-read-timeout: 0
client-transport-security:
  ca-file: '@DIR@/copy-of-ca.pem'
  cert-file: '@CERT@'
  key-file: '@KEY@'
  client-cert-auth: true
  trusted-ca-file: '@CA@'
  auto-tls: true
peer-transport-security:
  cert-file: '@CERT@'
  key-file: '@KEY@'
  peer-client-cert-auth: true
  trusted-ca-file: '@CA@'
  auto-tls: true
debug: false
log-package-levels:
log-outputs: [default]
force-new-cluster: false
