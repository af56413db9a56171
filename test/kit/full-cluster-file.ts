/** A cluster file in which no setting has its default. It is written as `swarm export` would write it. */

/** The keys that it lacks, with what they would need. */
export const MISSING_KEYS = {
  'swarm.external_cas': 'a server that signs certificates',
  'backups.host_key': 'an SFTP target',
}

export const CREDENTIALS = {
  BACKUPS_USER: 'access-key-4711',
  BACKUPS_PASSWORD: 'pa$$word #4711',
  BACKUPS_SSH_KEY: 'private-key-4711',
  ALERTS_OPS_URL: 'smtps://ops:secret-4711@127.0.0.1:1',
  STACKS_BLOG_GIT_TOKEN: 'token-of-the-repository-4711',
  STACKS_BLOG_GIT_REGISTRIES_GHCR_IO: 'ci:secret-4711',
}

export interface FullFileParts {
  /** A certificate as PEM, without a final line break. */
  readonly ca: string
  readonly gitServer: string
  readonly backupDirectory: string
}

/** The cluster needs the node m1, and the secrets `eab` and `dns`. */
export const createFullFile = ({ ca, gitServer, backupDirectory }: FullFileParts) => ({
  swarm: {
    labels: { owner: 'team $$1' },
    autolock: true,
    encrypt: false,
    image_check: false,
    pressure_relief: false,
    scheduler_strategy: 'spread',
    task_history_limit: 3,
    dispatcher_heartbeat: '7s',
    cert_expiry: '4800h0m0s',
    snapshot_interval: 5_000,
    log_entries_for_slow_followers: 400,
    heartbeat_tick: 2,
    election_tick: 20,
    max_snapshots: 2,
    log_driver: 'json-file',
    log_options: { 'max-size': '5m' },
    package_repository: 'https://packages.test/essaim',
    package_key: '-----BEGIN PGP PUBLIC KEY BLOCK-----\n\nkey\n',
  },
  nodes: { m1: { labels: { disk: 'ssd', edge: '' } } },
  http: {
    enabled: true,
    http_port: 8080,
    https_port: 8443,
    redirect_to_https: false,
    trusted_proxies: ['192.0.2.0/24'],
    proxy_protocol_from: ['192.0.2.7'],
    email: 'ops@example.org',
    acme_directory: 'https://127.0.0.1:1/directory',
    acme_ca: ca,
    eab_key_id: '0123',
    eab_secret: 'eab',
    challenge: 'dns',
    dns_provider: 'https://127.0.0.1:1/dns',
    dns_secret: 'dns',
    dns_resolver: '127.0.0.1',
  },
  api: { enabled: true, port: 2380, names: ['cluster.test'] },
  dashboard: { enabled: true, domain: 'cluster.test' },
  stacks: {
    blog: {
      contained: true,
      grants: {
        domains: ['*.preview.test', 'blog.test'],
        ports: ['9000-9010'],
        networks: ['shared'],
        secrets: ['license'],
        configs: ['theme'],
        volumes: ['media:ro'],
        middlewares: ['login'],
        host_folders: ['/srv/blog:ro'],
        registries: ['registry.test'],
        images: ['base'],
        reach: ['node-ports'],
      },
      limits: { memory: '1536m', cpu: 1.5, tasks: 20, images: '2g', workers_only: true },
      git: {
        url: `${gitServer}/blog.git`,
        branch: 'main',
        files: ['deploy/compose.yaml'],
        admin: false,
        ca_cert: ca,
        host_key: `ssh-ed25519 ${'A'.repeat(68)}`,
        web_url: `${gitServer}/blog`,
        token: '${STACKS_BLOG_GIT_TOKEN}',
        registries: { 'ghcr.io': '${STACKS_BLOG_GIT_REGISTRIES_GHCR_IO}' },
        previews: {
          pattern: 'preview/*',
          domain: '*.preview.test',
          limit: 3,
          data_from: 'staging',
          sleep: '5m0s',
          expire: '48h0m0s',
          memory: '256m',
        },
      },
    },
    legacy: { contained: false },
  },
  users: {
    ana: { role: 'admin' },
    ci: { role: 'deployer', stacks: ['blog'], view: ['legacy'], limit_images: '1g' },
    eve: { role: 'viewer', stacks: ['*'] },
  },
  backups: {
    enabled: true,
    to: backupDirectory,
    region: 'north',
    ca_cert: ca,
    schedule: '0 4 1 1 *',
    user: '${BACKUPS_USER}',
    password: '${BACKUPS_PASSWORD}',
    ssh_key: '${BACKUPS_SSH_KEY}',
    keep: 'last=5',
    tests: 'off',
  },
  alerts: {
    ops: {
      type: 'email',
      url: '${ALERTS_OPS_URL}',
      to: ['ops@example.org'],
      from: 'essaim@example.org',
      ca_cert: ca,
      stacks: ['blog', 'shop'],
      severity: 'critical',
      releases: true,
    },
  },
})
