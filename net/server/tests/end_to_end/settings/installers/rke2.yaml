name: server1-0a1b2c3d
data-dir: @DIR@/data
advertise-client-urls: https://127.0.0.1:@CLIENT@
listen-client-urls: https://127.0.0.1:@CLIENT@
listen-client-http-urls: https://127.0.0.1:@HTTP@
listen-metrics-urls: http://127.0.0.1:@METRICS@
initial-advertise-peer-urls: https://127.0.0.1:@PEER@
listen-peer-urls: https://127.0.0.1:@PEER@
initial-cluster: server1-0a1b2c3d=https://127.0.0.1:@PEER@
initial-cluster-state: new
election-timeout: 5000
heartbeat-interval: 500
snapshot-count: 10000
experimental-initial-corrupt-check: true
experimental-watch-progress-notify-interval: 5000000000
logger: zap
log-outputs:
- stderr
socket-options:
  reuse-address: true
  reuse-port: true
client-transport-security:
  cert-file: @CERT@
  key-file: @KEY@
  trusted-ca-file: @CA@
  client-cert-auth: true
peer-transport-security:
  cert-file: @CERT@
  key-file: @KEY@
  trusted-ca-file: @CA@
  client-cert-auth: true
