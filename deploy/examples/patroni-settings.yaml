# Patroni's settings for patroni.yaml. Names, addresses and passwords come from the environment.
scope: postgres
restapi:
  listen: 0.0.0.0:8008
etcd3:
  hosts: [etcd1:2379, etcd2:2379, etcd3:2379]

# This part counts only at the first start. Later, use `patronictl edit-config`.
bootstrap:
  dcs:
    # Only a standby that has every acknowledged commit may take over.
    synchronous_mode: true
    # Without such a standby, commits wait.
    synchronous_mode_strict: true
    ttl: 30
    loop_wait: 5
    retry_timeout: 10
    postgresql:
      use_pg_rewind: true
      parameters:
        # A member that is away for long must not fill the disks of the others.
        max_slot_wal_keep_size: 10GB
        wal_keep_size: 1GB
  initdb: [data-checksums, encoding: UTF8]

postgresql:
  listen: 0.0.0.0:5432
  data_dir: /var/lib/postgresql/data/member
  pgpass: /tmp/pgpass
  authentication:
    superuser: { username: postgres }
    replication: { username: replicator }
  basebackup: [checkpoint: fast]
  pg_hba:
    - local all all trust
    - host all all all scram-sha-256
    - host replication replicator all scram-sha-256
