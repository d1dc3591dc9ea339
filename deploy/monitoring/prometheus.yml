# Scrapes the members of one cluster on their client ports and evaluates the alerts. Adjust the targets.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: reeve
    # If the client ports use TLS:
    # scheme: https
    # tls_config: { ca_file: ca.pem, cert_file: client.pem, key_file: client.key }
    static_configs:
      - targets: ["127.0.0.1:2379", "127.0.0.1:22379", "127.0.0.1:32379"]
