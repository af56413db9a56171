# Monitoring with several hosts. Prometheus still has the labels of Traefik 1.
services:
  grafana:
    image: grafana/grafana:12
    deploy:
      endpoint_mode: dnsrr
      labels:
        - traefik.enable=true
        - traefik.http.routers.grafana.rule=Host(`grafana.test`) || Host(`charts.test`)
        - traefik.http.routers.grafana.entrypoints=websecure
        - traefik.http.services.grafana.loadbalancer.server.port=3000
  prometheus:
    image: prom/prometheus:3
    deploy:
      mode: global
      labels:
        - traefik.backend=prometheus
        - traefik.frontend.rule=Host:prometheus.test
        - traefik.port=9090
