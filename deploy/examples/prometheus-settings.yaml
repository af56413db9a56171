# The configuration of the Prometheus in prometheus.yaml. It finds the exporters by DNS.
global:
  scrape_interval: 5s
scrape_configs:
  - job_name: nodes
    dns_sd_configs:
      - names: [tasks.node-exporter]
        type: A
        port: 9100
        refresh_interval: 5s
