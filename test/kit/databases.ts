/**
 * Real databases as services, with a client that writes numbered rows and remembers which were acknowledged.
 *
 *     const database = await Database.create(cluster, manager, { engine: 'postgres', name: 'pg' })
 *     await database.startWriter()
 *     …
 *     await database.moreRows()
 *     assert.deepEqual(await database.missingRows(), [])
 *
 * The client runs on `manager`, which the test must leave running. The volume is `<name>-data`.
 */
import { loadImages } from '../apps/images.ts'
import { eventually, type TestCluster, type TestHost } from './cluster.ts'
import { runningTask, type RunningTask } from './volumes.ts'

export type DatabaseEngine = 'postgres' | 'mariadb'

export interface DatabaseOptions {
  readonly engine: DatabaseEngine
  readonly name: string
  /** Further fields of `--mount`, such as `volume-driver=replicated,volume-opt=every=1s`. */
  readonly mount?: string
  /** Further flags of `service create`. */
  readonly flags?: readonly string[]
}

/** Each connection of the client is a session, whose rows are numbered from 1. So a lost row is never written again. */
export interface Row {
  readonly session: number
  readonly n: number
}

export interface AcknowledgedRow extends Row {
  /** When the client saw the acknowledgement, in milliseconds since the Unix epoch. */
  readonly atMs: number
}

const ENGINES = {
  postgres: {
    image: 'postgres:15',
    directory: '/var/lib/postgresql/data',
    env: ['POSTGRES_PASSWORD=secret', 'POSTGRES_DB=shop'],
    client: (host: string) => `env PGPASSWORD=secret psql -h ${host} -U postgres -qAt -F ' ' -v ON_ERROR_STOP=1 shop`,
    pause: 'pg_sleep',
  },
  mariadb: {
    image: 'mariadb:10.11',
    directory: '/var/lib/mysql',
    env: ['MARIADB_ROOT_PASSWORD=secret', 'MARIADB_DATABASE=shop', 'MARIADB_USER=shop', 'MARIADB_PASSWORD=secret'],
    client: (host: string) => `mariadb -h ${host} -u shop -psecret --batch --skip-column-names --unbuffered shop`,
    pause: 'sleep',
  },
} as const

type FindServer = () => Promise<Pick<RunningTask, 'host' | 'container'>>

const CREATE_TABLE = 'create table if not exists ledger (session int, n int, primary key (session, n))'
const PAUSE_SECONDS = 0.02
/** A connection to a machine without power hangs, so each ends after this time. */
const SESSION_SECONDS = 5
const START_TIMEOUT_MS = 180_000

export class Database {
  readonly name: string
  readonly volume: string
  readonly #cluster: TestCluster
  readonly #manager: TestHost
  readonly #engine: (typeof ENGINES)[DatabaseEngine]
  #findServer: FindServer = () => this.task()

  private constructor(cluster: TestCluster, manager: TestHost, { engine, name }: DatabaseOptions) {
    this.name = name
    this.volume = `${name}-data`
    this.#cluster = cluster
    this.#manager = manager
    this.#engine = ENGINES[engine]
  }

  /** Loads the image on all hosts, creates the service, and resolves when it has an empty table. */
  static async create(cluster: TestCluster, manager: TestHost, options: DatabaseOptions): Promise<Database> {
    const database = new Database(cluster, manager, options)
    const { image, directory, env } = ENGINES[options.engine]
    const { name, mount, flags = [] } = options
    await loadImages(cluster.hosts, options.engine)
    await manager.docker('network', 'create', '--driver', 'overlay', '--attachable', `${name}-net`)
    await manager.docker(
      ...['service', 'create', '--detach', '--no-resolve-image', '--name', name, '--network', `${name}-net`],
      ...['--mount', [`source=${database.volume}`, `target=${directory}`, mount ?? []].flat().join(',')],
      ...[
        '--restart-delay',
        '1s',
        '--stop-grace-period',
        '60s',
        ...env.flatMap((pair) => ['--env', pair]),
        ...flags,
        image,
      ],
    )
    await database.query(CREATE_TABLE)
    return database
  }

  /** Like `create`, for a server that the test has deployed itself, under this name on the network `<name>-net`. */
  static async adopt(cluster: TestCluster, manager: TestHost, options: DatabaseOptions, findServer: FindServer) {
    const database = new Database(cluster, manager, options)
    database.#findServer = findServer
    await database.query(CREATE_TABLE)
    return database
  }

  task(): Promise<RunningTask> {
    return runningTask(this.#cluster, this.#manager, this.name)
  }

  /** Runs SQL in the database's own container, and repeats it until the database responds. */
  async query(sql: string): Promise<string> {
    const attempt = async (): Promise<{ readonly output: string }> => {
      const { host, container } = await this.#findServer()
      // While an image initialises its data, it does not listen on TCP.
      const script = `echo "$0" | ${this.#engine.client('127.0.0.1')}`
      return { output: await host.docker('exec', container, 'bash', '-c', script, sql) }
    }
    return (await eventually(`${this.name} to respond`, attempt, START_TIMEOUT_MS)).output
  }

  /** Starts the client, which writes about 40 rows a second. Resolves when it has written some. */
  async startWriter(): Promise<void> {
    const { image, client, pause } = this.#engine
    const statements = `insert into ledger values ($s, &); select $s, &; select ${pause}(${PAUSE_SECONDS});`
    const session = `seq 1000 | sed "s/.*/${statements}/" | timeout ${SESSION_SECONDS} ${client(this.name)}`
    const script = `for ((s = 1; ; s++)); do ${session} 2>/dev/null; sleep 0.1; done`
    await this.#manager.docker(
      ...['run', '--detach', '--name', `${this.name}-writer`, '--network', `${this.name}-net`, '--no-healthcheck'],
      ...['--entrypoint', 'bash', image, '-c', script],
    )
    await this.moreRows()
  }

  /** `acknowledged` still works afterwards. */
  async stopWriter(): Promise<void> {
    await this.#manager.docker('kill', `${this.name}-writer`)
  }

  async acknowledged(): Promise<readonly AcknowledgedRow[]> {
    const log = await this.#manager.docker('logs', '--timestamps', `${this.name}-writer`)
    return [...log.matchAll(/^(\S+) (\d+)\s(\d+)$/gm)].map(([, time = '', session, n]) => ({
      session: Number(session),
      n: Number(n),
      atMs: Date.parse(time),
    }))
  }

  /** Resolves when the database has acknowledged further rows. */
  async moreRows(count = 10): Promise<void> {
    const targetCount = (await this.acknowledged()).length + count
    await eventually(
      `${this.name} to acknowledge rows`,
      async () => (await this.acknowledged()).length >= targetCount,
      START_TIMEOUT_MS,
    )
  }

  async stored(): Promise<readonly Row[]> {
    const output = await this.query('select session, n from ledger')
    return [...output.matchAll(/^(\d+)\s(\d+)$/gm)].map(([, session, n]) => ({
      session: Number(session),
      n: Number(n),
    }))
  }

  /** Returns the acknowledged rows that the database does not have. */
  async missingRows(): Promise<readonly AcknowledgedRow[]> {
    const acknowledged = await this.acknowledged()
    const stored = new Set((await this.stored()).map(keyOf))
    return acknowledged.filter((row) => !stored.has(keyOf(row)))
  }
}

const keyOf = ({ session, n }: Row): string => `${session}/${n}`

/** Returns the rows whose predecessor is absent. A consistent copy of a database has none. */
export function rowsAfterGaps(rows: readonly Row[]): readonly Row[] {
  const keys = new Set(rows.map(keyOf))
  return rows.filter(({ session, n }) => n > 1 && !keys.has(keyOf({ session, n: n - 1 })))
}
