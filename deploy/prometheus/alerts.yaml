# Alert rules for the series of /metrics/cluster (docs/reference/metrics.md).
# They give one alert each, however many managers Prometheus scrapes.
groups:
  - name: essaim
    rules:
      - alert: EssaimClusterUnreachable
        expr: absent(essaim_node_up)
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: No manager serves metrics. The managers are down or have lost their majority.

      - alert: EssaimNodeDown
        expr: max by (node) (essaim_node_up) == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: The node {{ $labels.node }} does not respond.

      - alert: EssaimDiskFilling
        expr: max by (node) (essaim_node_disk_used_bytes / essaim_node_disk_size_bytes) > 0.9
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The disk of {{ $labels.node }} is {{ $value | humanizePercentage }} full.

      - alert: EssaimReplicasMissing
        expr: min by (service) (essaim_service_desired_tasks - essaim_service_running_tasks) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The service {{ $labels.service }} lacks {{ $value }} of its tasks.

      - alert: EssaimCrashLoop
        expr: max by (service) (sum by (instance, service) (increase(essaim_task_restarts_total[10m]))) >= 3
        labels: { severity: warning }
        annotations:
          summary: The tasks of {{ $labels.service }} keep ending. Run "essaim history {{ $labels.service }}".

      - alert: EssaimMemoryNearLimit
        expr: max by (task) (essaim_task_memory_used_bytes / essaim_task_memory_limit_bytes) > 0.9
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The task {{ $labels.task }} uses {{ $value | humanizePercentage }} of its memory limit.

      - alert: EssaimRouteErrors
        expr: >
          sum by (route) (rate(essaim_route_errors_total[5m])) / sum by (route) (rate(essaim_route_requests_total[5m])) > 0.05
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The route {{ $labels.route }} fails {{ $value | humanizePercentage }} of its requests.

      - alert: EssaimCertificateExpiring
        expr: min by (domain) (essaim_certificate_expiry_timestamp_seconds) - time() < 2 * 86400
        for: 1h
        labels: { severity: critical }
        annotations:
          summary: The certificate of {{ $labels.domain }} expires in {{ $value | humanizeDuration }}.
