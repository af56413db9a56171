import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import protobuf from 'protobufjs'
import { formatSchema, SCHEMA_PATH } from '../../../scripts/cluster-file-schema.ts'
import { listValues, readClusterFile } from '../../../src/cli/cluster-file/read.ts'
import { CLUSTER_FILE } from '../../../src/cli/cluster-file/schema.ts'
import { formatClusterFile } from '../../../src/cli/cluster-file/write.ts'
import { GRANTS, STACK_GRANT_NAMES } from '../../../src/shared/api-types/users.ts'
import type { ComposeShape } from '../../../src/shared/compose/shapes.ts'
import { createFullFile, MISSING_KEYS } from '../../kit/full-cluster-file.ts'

const ROOT = join(import.meta.dirname, '../../..')

/**
 * The key of the file for each stored field. A field without a key is state that the cluster keeps by itself, is fixed
 * by `swarm init`, or belongs to another message of this table.
 */
const STORED_FIELDS: Record<string, { readonly keys: Record<string, string>; readonly others: string }> = {
  Cluster: {
    keys: {},
    others: `id meta spec root_ca default_address_pool subnet_size data_path_port blacklisted_certificates unlock_key
      feature_level next_raft_id http demoted_nodes backup api alerts maintenance automation_paused inherited shutdown
      lost_data`,
  },
  ClusterSpec: {
    keys: {
      annotations: 'swarm.labels',
      task_history_limit: 'swarm.task_history_limit',
      heartbeat_period_ns: 'swarm.dispatcher_heartbeat',
      node_cert_expiry_ns: 'swarm.cert_expiry',
      node_cert_expiry_ms: 'swarm.cert_expiry',
      external_cas: 'swarm.external_cas',
      auto_lock_managers: 'swarm.autolock',
      default_log_driver: 'swarm.log_driver',
      scheduler_strategy: 'swarm.scheduler_strategy',
      encrypt_overlays: 'swarm.encrypt',
      repository: 'swarm.package_repository',
      no_pressure_relief: 'swarm.pressure_relief',
      no_image_check: 'swarm.image_check',
    },
    others: 'raft ca_force_rotate signing_ca_certificate_pem signing_ca_key_pem plain_reason',
  },
  'ClusterSpec.RaftConfig': {
    keys: {
      snapshot_interval: 'swarm.snapshot_interval',
      keep_old_snapshots: 'swarm.max_snapshots',
      log_entries_for_slow_followers: 'swarm.log_entries_for_slow_followers',
      heartbeat_tick: 'swarm.heartbeat_tick',
      election_tick: 'swarm.election_tick',
    },
    others: '',
  },
  // A file must not undo a drain or a promotion.
  NodeSpec: { keys: { annotations: 'nodes.*.labels' }, others: 'desired_role availability' },
  HttpSettings: {
    keys: {
      enabled: 'http.enabled',
      http_port: 'http.http_port',
      https_port: 'http.https_port',
      trusted_proxies: 'http.trusted_proxies',
      redirects_to_https: 'http.redirect_to_https',
      proxy_protocol_from: 'http.proxy_protocol_from',
    },
    // The imports have password hashes, and files of their own.
    others: 'acme imported',
  },
  AcmeSettings: {
    keys: {
      email: 'http.email',
      directory_url: 'http.acme_directory',
      ca_pem: 'http.acme_ca',
      eab_key_id: 'http.eab_key_id',
      eab_secret: 'http.eab_secret',
      dns_provider: 'http.dns_provider',
      dns_secret: 'http.dns_secret',
      dns_resolver: 'http.dns_resolver',
      challenge: 'http.challenge',
    },
    others: 'revision',
  },
  ApiSettings: {
    keys: { enabled: 'api.enabled', port: 'api.port', names: 'api.names', dashboard_domain: 'dashboard.domain' },
    others: 'ca_pem ca_key_pem revision',
  },
  UserSpec: {
    keys: {
      role: 'users.*.role',
      grants: 'stacks.*.grants',
      memory_bytes: 'stacks.*.limits.memory',
      nano_cpus: 'stacks.*.limits.cpu',
      tasks: 'stacks.*.limits.tasks',
      image_bytes: 'stacks.*.limits.images',
      workers_only: 'stacks.*.limits.workers_only',
    },
    others: 'annotations',
  },
  StackSettings: { keys: { contained: 'stacks.*.contained' }, others: 'id meta outdated_service_ids' },
  GitSource: {
    keys: {
      url: 'stacks.*.git.url',
      branch: 'stacks.*.git.branch',
      files: 'stacks.*.git.files',
      admin_rights: 'stacks.*.git.admin',
      web_url: 'stacks.*.git.web_url',
      ca_pem: 'stacks.*.git.ca_cert',
      token: 'stacks.*.git.token',
      host_key: 'stacks.*.git.host_key',
      registry_auth: 'stacks.*.git.registries',
    },
    others: `id meta revision deployer_id private_key public_key webhook_id webhook_token poll_requests previews error
      status_error branches listed project_deployer_id`,
  },
  PreviewSettings: {
    keys: {
      pattern: 'stacks.*.git.previews.pattern',
      domain: 'stacks.*.git.previews.domain',
      limit: 'stacks.*.git.previews.limit',
      sleep_ms: 'stacks.*.git.previews.sleep',
      expire_ms: 'stacks.*.git.previews.expire',
      data_from: 'stacks.*.git.previews.data_from',
      memory_bytes: 'stacks.*.git.previews.memory',
    },
    others: 'deployer_id',
  },
  BackupSettings: {
    keys: {
      enabled: 'backups.enabled',
      schedule: 'backups.schedule',
      keep: 'backups.keep',
      tests_off: 'backups.tests',
    },
    others: 'target recovery_key enabled_at_ms restores schedule_set recovery_time_ms',
  },
  BackupTarget: {
    keys: {
      url: 'backups.to',
      user: 'backups.user',
      password: 'backups.password',
      ssh_key: 'backups.ssh_key',
      host_keys: 'backups.host_key',
      region: 'backups.region',
      ca_pem: 'backups.ca_cert',
    },
    others: 'node_id on_node',
  },
  AlertSettings: { keys: { targets: 'alerts' }, others: '' },
  AlertTarget: {
    keys: {
      format: 'alerts.*.type',
      url: 'alerts.*.url',
      recipients: 'alerts.*.to',
      sender: 'alerts.*.from',
      ca_pem: 'alerts.*.ca_cert',
    },
    others: 'id name created_at_ms subscription subscribed_at_ms',
  },
  AlertSubscription: {
    keys: { stacks: 'alerts.*.stacks', severity: 'alerts.*.severity', releases: 'alerts.*.releases' },
    others: '',
  },
}

/** Lists the keys of a shape. A name that the user chooses is `*`. */
function listKeys(shape: ComposeShape, prefix = ''): [string, ComposeShape][] {
  if (shape.is === 'map') return listKeys(shape.of, `${prefix}*.`)
  if (shape.is !== 'object') return []
  return Object.entries(shape.keys).flatMap(([key, inner]) => [
    [prefix + key, inner],
    ...listKeys(inner, `${prefix}${key}.`),
  ])
}

const KEYS = listKeys(CLUSTER_FILE).map(([key]) => key)
const read = (text: string, environment = {}) => readClusterFile(text, 'cluster.yaml', environment)

test('each stored setting has a key in the cluster file', () => {
  const { root } = protobuf.parse(readFileSync(join(ROOT, 'proto/objects.proto'), 'utf8'), { keepCase: true })
  for (const [message, { keys, others }] of Object.entries(STORED_FIELDS)) {
    const known = [...Object.keys(keys), ...(others.match(/\w+/g) ?? [])]
    assert.deepEqual(Object.keys(root.lookupType(message).fields).sort(), known.sort(), message)
    for (const key of Object.values(keys)) assert.ok(KEYS.includes(key), key)
  }
  assert.equal(KEYS.filter((key) => key.startsWith('stacks.*.grants.')).length, STACK_GRANT_NAMES.length)
  for (const name of STACK_GRANT_NAMES)
    assert.ok(KEYS.some((key) => key.startsWith(`stacks.*.grants.${GRANTS[name].flag.replace('-', '_').slice(0, -1)}`)))
})

test('the file that test/e2e/cluster-file.test.ts applies has every key', () => {
  const file = createFullFile({ ca: '', gitServer: '', backupDirectory: '' })
  const used = listValues(file, CLUSTER_FILE, []).map(({ path }) => path.join('.'))
  const missing = KEYS.filter((key) => !used.some((each) => new RegExp(`^${key.replace('*', '\\w+')}$`).test(each)))
  assert.deepEqual(missing, Object.keys(MISSING_KEYS))
})

test('the JSON schema is up to date: run "npm run generate"', () => {
  assert.deepEqual(JSON.parse(readFileSync(SCHEMA_PATH, 'utf8')), JSON.parse(formatSchema()))
})

test('the example in the guide is valid', () => {
  const guide = readFileSync(join(ROOT, 'docs/guides/cluster-file.md'), 'utf8')
  const example = /```yaml\n(.*?)```/s.exec(guide)![1]!
  const variables = Object.fromEntries([...example.matchAll(/\$\{(\w+)\}/g)].map(([, name]) => [name!, 'set']))
  assert.equal(read(example, variables).users?.['ana']?.role, 'admin')
})

test('a credential must be a variable with a value, and no error quotes it', () => {
  for (const value of ['hunter2', 'x${A}', '${A:-hunter2}', '4711'])
    assert.throws(() => read(`backups:\n  password: ${value}`, { A: 'a' }), {
      message: 'cluster.yaml:2: backups.password is a credential, so write it as ${VARIABLE}',
    })
  const file = 'backups: { password: "${A}", to: "${B}" }\nalerts: { ops: { url: "${C}" } }'
  assert.throws(() => read(file, { C: '' }), /needs these variables: A, C, B\./)
  assert.equal(read(file, { A: 'pa$$word', B: '/b', C: 'c' }).backups?.password, 'pa$$word')
})

test('a mistake is reported with its line', () => {
  assert.throws(() => read('users:\n  ana:\n    rol: admin'), /cluster.yaml:3: users.ana .* rol is not allowed/)
  assert.throws(() => read('api:\n\n  port: 70000'), /cluster.yaml:3: api.port must be a port/)
  assert.throws(() => read('swarm: { cert_expiry: 90 }'), /cluster.yaml:1: swarm.cert_expiry must be a duration/)
  assert.throws(() => read(''), /must be one mapping of sections/)
})

test('a size whose unit was forgotten is refused', () => {
  const readMemory = (size: string) =>
    read(`stacks: { a: { limits: { memory: ${size} } } }`).stacks?.['a']?.limits?.memory
  for (const size of ['4', '0.5', '512']) assert.throws(() => readMemory(size), /memory must be a size such as 512m/)
  assert.deepEqual(['4294967296', '512b'].map(readMemory), ['4g', '512b'])
  assert.doesNotThrow(() => readMemory('0'))
})

test('equal values are read as equal, however they are written', () => {
  assert.deepEqual(
    read('stacks: { a: { limits: { memory: 1.5G }, grants: { ports: [90, 80, 80] } } }\nswarm: { cert_expiry: 1d }'),
    read('stacks: { a: { limits: { memory: 1536m }, grants: { ports: ["80", "90"] } } }\nswarm: { cert_expiry: 24h }'),
  )
})

test('a text that looks like a number stays as it is written', () => {
  const file = read('nodes: { 01: { labels: { os: 22.10, zip: 01234 } } }\napi: { port: 2376 }')
  assert.deepEqual(file, { nodes: { '01': { labels: { os: '22.10', zip: '01234' } } }, api: { port: 2376 } })
})

test('texts survive an export, and no two credentials share a variable', () => {
  const labels = { a: '$HOME', b: '0123', c: 'off', d: '', e: 'x: #y', f: '1_000', g: '1e3' }
  const text = formatClusterFile({ nodes: { m1: { labels } }, alerts: { 'a.b': { url: 'x' }, 'a-b': { url: 'x' } } })
  assert.deepEqual(read(text, { ALERTS_A_B_URL: '1', ALERTS_A_B_URL_2: '2' }), {
    nodes: { m1: { labels } },
    alerts: { 'a.b': { url: '1' }, 'a-b': { url: '2' } },
  })
})
