# Prometheus, and node-exporter on every node. Prometheus has no login: protect port 9090.
#
#   docker stack deploy -c prometheus.yaml monitoring
services:
  prometheus:
    image: prom/prometheus:v2.42.0
    configs: [{ source: settings, target: /etc/prometheus/prometheus.yml }]
    volumes: ['data:/prometheus']
    ports: ['9090:9090']

  node-exporter:
    image: prom/node-exporter:v1.5.0
    command: --path.rootfs=/host
    hostname: '{{.Node.Hostname}}'
    volumes: ['/:/host:ro']
    deploy:
      mode: global

volumes:
  data: {}

configs:
  settings:
    file: prometheus-settings.yaml
