# A Prometheus configuration for one Slipway cluster. Replace the address and the domain, and create the two files:
#
#   slipway token create prometheus --metrics > /etc/prometheus/slipway.token
#   curl --insecure https://127.0.0.1:7400/ca-cert > /etc/prometheus/slipway-ca.pem     # on a host
global:
  scrape_interval: 30s
  evaluation_interval: 30s

rule_files:
  - /usr/share/slipway/monitoring/alerts.yml

scrape_configs:
  - job_name: slipway
    scheme: https
    authorization:
      credentials_file: /etc/prometheus/slipway.token
    tls_config:
      ca_file: /etc/prometheus/slipway-ca.pem
      server_name: controller.example.com
    static_configs:
      # One target only: every host reports the whole cluster.
      - targets: ["203.0.113.5:7400"]
