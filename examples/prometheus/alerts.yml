# Alert rules for a home that Prometheus scrapes as the job `thermidor`. See docs/reference/page.md.
groups:
  - name: thermidor
    rules:
      - alert: HomeDoesNotAnswer
        # Without a majority the floating address is gone.
        expr: max(up{job="thermidor"}) == 0 or max(thermidor_quorum) == 0
        for: 2m
        annotations:
          summary: The home does not answer, or has no majority, so its services are stopped.
      - alert: ServiceDown
        expr: thermidor_service_up == 0
        for: 5m
        annotations:
          summary: "{{ $labels.service }} does not answer. `thermidor status` says why."
      - alert: RadiatorDown
        expr: thermidor_radiator_up == 0
        for: 5m
        annotations:
          summary: "{{ $labels.radiator }} does not answer. Check its power and network."
      - alert: CopiesMissing
        expr: thermidor_volume_replicas_in_sync < thermidor_volume_replicas_wanted
        for: 1h
        annotations:
          summary: "{{ $labels.volume }} has fewer copies than home.yaml asks for."
      - alert: RoomCold
        expr: thermidor_temperature_celsius < thermidor_target_celsius - 3
        for: 6h
        annotations:
          summary: "{{ $labels.radiator }} is more than 3 degrees below its target."
      - alert: DiskNearlyFull
        expr: thermidor_disk_free_bytes / thermidor_disk_size_bytes < 0.1
        for: 30m
        annotations:
          summary: "The disk of {{ $labels.radiator }} is more than 90 % full."
      - alert: BackupAtRisk
        # The home knows how often each backup is due, and reports one that was never made too.
        expr: thermidor_problems{code="backup-at-risk"} > 0
        for: 30m
        annotations:
          summary: A backup is late or fails. `thermidor backup ls` shows which.
      - alert: CertificateExpires
        expr: thermidor_certificate_expiry_timestamp_seconds - time() < 7 * 86400
        annotations:
          summary: "The certificate of {{ $labels.service }} expires within a week."
