/** Recognises servers that can form a cluster, and reads what a spec says about that. Pure. */
import type { ContainerSpec, TaskSpec } from '../../../proto/gen/objects.ts'
import { repositoryOf } from '../syntax/image-reference.ts'
import { findServiceDatabase, listCommands } from './databases.ts'
import { containerIn } from './lookups.ts'

/** The patterns apply to the text of `listSettings`. Those that capture hosts have the flag `g`. */
export interface ClusterSoftware {
  /** The name in messages. */
  readonly title: string
  /** The kind of a known database. */
  readonly kind?: string
  /** For other servers: matches the end of an image's repository, if the image starts the server by default. */
  readonly image?: RegExp
  /** For other servers: matches a command that starts the server. The program has no directory. */
  readonly server?: RegExp
  /** Captures the hosts with which the server itself forms a cluster. */
  readonly peers?: RegExp
  /** Captures the members of one cluster in the settings of a client. */
  readonly seeds?: RegExp
  /** Captures a name that all members of a cluster have, and no other server in their stack. */
  readonly clusterName?: RegExp
  /** Captures a name that all members have. Independent servers often have the same one. */
  readonly setName?: RegExp
  /** Matches another setting that only a member needs. */
  readonly memberSetting?: RegExp
  /** The cluster works while a majority runs: always, or if a member's settings match. Shards and copies do not. */
  readonly quorum?: true | RegExp
}

/** Sentinel comes first, because it runs in the image of Redis. */
const CLUSTER_SOFTWARE: readonly ClusterSoftware[] = [
  {
    title: 'Sentinel',
    image: /(^|\/)(redis|valkey)-sentinel$/,
    server: /^(redis|valkey)-(sentinel|server .*--sentinel)( |$)/,
    clusterName: /(?:\bmonitor |_MASTER_HOST=)([\w.-]{1,200}(?: [\w.-]{1,200})?)/,
    memberSetting: /sentinel/,
    quorum: true,
  },
  {
    title: 'MongoDB',
    kind: 'mongodb',
    peers: /^MONGODB_INITIAL_PRIMARY_HOST=(\S+)/gm,
    seeds: /mongodb:\/\/(?:[^@\s]{0,500}@)?([^/\s]{1,2000})|rs\.initiate\(([^)]{1,2000})/g,
    setName: /(?:--replSet[=\s]|^MONGODB_REPLICA_SET_NAME=)["']?([\w.-]+)/m,
    memberSetting: /_REPLICA_SET_MODE=|(?:--config|\s-f)[=\s]\S{1,200}\.(?:conf|cfg|ya?ml)\b/,
    quorum: true,
  },
  {
    title: 'etcd',
    kind: 'etcd',
    peers: /(?:-initial-cluster[=\s]|^ETCD_INITIAL_CLUSTER=)(\S+)/gm,
    memberSetting: /-config-file|-discovery|^ETCD_(CONFIG_FILE|DISCOVERY)/m,
    quorum: true,
  },
  {
    title: 'PostgreSQL',
    kind: 'postgres',
    image: /(^|\/)(patroni|spilo(-\d+)?|postgresql-repmgr)$/,
    peers: /(?:^POSTGRESQL_MASTER_HOST=|^REPMGR_PARTNER_NODES=|pg_basebackup\b.{0,200}?\s(?:-h\s?|--host[=\s]))(\S+)/gm,
    clusterName: /^PATRONI_SCOPE=(\S+)/m,
    memberSetting: /\b(patroni|spilo|repmgr)/i,
    quorum: /\b(patroni|spilo|repmgr)/i,
  },
  {
    title: 'MySQL or MariaDB',
    kind: 'mysql',
    image: /(galera|xtradb-cluster)$/,
    peers:
      /(?:gcomm:\/\/|group[_-]replication[_-]group[_-]seeds=|^(?:CLUSTER_JOIN|(?:MYSQL|MARIADB)_MASTER_HOST)=)(\S+)/gm,
    memberSetting: /wsrep|galera|xtradb-cluster|group[_-]replication/i,
    quorum: /wsrep|galera|xtradb-cluster|group[_-]replication/i,
  },
  {
    title: 'Redis or Valkey',
    kind: 'redis',
    image: /(^|\/)(redis|valkey)-cluster$/,
    peers: /(?:(?:replica|slave)of\s|^(?:REDIS_MASTER|VALKEY_PRIMARY)_HOST=)(\S+)|^(?:REDIS|VALKEY)_NODES=(.+)/gm,
    seeds: /--cluster\screate\s((?:[\w.-]{1,200}:\d+\s?){2,100})/g,
    memberSetting: /cluster-enabled\syes/,
  },
  {
    title: 'RabbitMQ',
    image: /(^|\/)rabbitmq$/,
    server: /^rabbitmq-server( |$)/,
    peers: /(?:join_cluster\s(?:--\w+\s)?|^RABBITMQ_CLUSTER_NODE_NAME=)(\S+)/gm,
    setName: /^RABBITMQ_ERL(?:ANG)?_COOKIE=(.+)/m,
    memberSetting: /\.erlang\.cookie/,
    quorum: true,
  },
  {
    title: 'ZooKeeper',
    image: /(^|\/|-)zookeeper$/,
    server: /^zkServer\.sh start/,
    peers: /^ZOO(?:KEEPER)?_SERVERS=(.+)/gm,
    quorum: true,
  },
  {
    title: 'Kafka',
    image: /(^|\/|-)kafka$/,
    server: /^kafka-server-start/,
    peers: /_CONTROLLER_QUORUM_VOTERS=(\S+)/g,
  },
  {
    title: 'Cassandra or ScyllaDB',
    image: /(^|\/)(cassandra|scylla)$/,
    peers: /(?:^CASSANDRA_SEEDS=|--seeds[=\s])(\S+)/gm,
  },
  {
    title: 'Elasticsearch or OpenSearch',
    image: /(^|\/)(elasticsearch|opensearch)$/,
    peers: /^discovery\.seed_hosts=(.+)/gm,
  },
]

/** Users choose these texts, so only their beginning is read. */
const MAX_TEXT_LENGTH = 32_768

const formatCommand = ({ command, args }: ContainerSpec): string =>
  [...command, ...args].join(' ').slice(0, MAX_TEXT_LENGTH)

/**
 * Returns undefined for other programs, also for a client in the server's image.
 * @param detectedKind the kind of database that a node has found in the container, if any
 */
export function findClusterSoftware(spec: TaskSpec | undefined, detectedKind?: string): ClusterSoftware | undefined {
  const container = containerIn(spec)
  if (container === undefined) return undefined
  const command = formatCommand(container)
  const startsImageServer = /^($|-|\S{0,200}entrypoint\S{0,50}$)/.test(command)
  const kind = findServiceDatabase(spec)?.database.kind ?? detectedKind
  const commands = listCommands(command, {})
  return CLUSTER_SOFTWARE.find(({ kind: ownKind, image, server }) => {
    if (kind !== undefined && kind === ownKind) return true
    if (startsImageServer && image?.test(repositoryOf(container.image))) return true
    return commands.some((each) => server?.test(each))
  })
}

/** Returns the parts of a spec that can configure a cluster, each on a line. */
export function listSettings(spec: TaskSpec | undefined): string {
  const container = containerIn(spec)
  if (container === undefined) return ''
  const { image, healthCheck, mounts, env } = container
  const targets = mounts.map(({ target }) => target)
  const lines = [repositoryOf(image), formatCommand(container), healthCheck?.test.join(' ') ?? '', ...targets, ...env]
  return lines.join('\n').slice(0, MAX_TEXT_LENGTH)
}

/** Returns the words that each match of `peers` or `seeds` captures. The hosts are among them. */
export function listHostLists(pattern: RegExp | undefined, settings: string): readonly (readonly string[])[] {
  if (pattern === undefined) return []
  return [...settings.matchAll(pattern)].map(([, ...captures]) => captures.join(' ').split(/[^\w.-]+/))
}
