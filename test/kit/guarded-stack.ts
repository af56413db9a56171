/** A stack with PostgreSQL and uploads, whose file a test edits while a client writes rows. */
import assert from 'node:assert/strict'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { loadImages } from '../apps/images.ts'
import { eventually, type CommandResult, type TestCluster, type TestHost } from './cluster.ts'
import { findToken } from './consent.ts'
import { Database } from './databases.ts'
import { tryEssaim } from './volumes.ts'

export const DATA = '/var/lib/postgresql/data'
/** What a user changes for the next major version. Its image has the directories of `postgres:18`. */
export const NEXT_VERSION = { image: 'postgres:17', target: '/var/lib/postgresql' }

export interface GuardedFile {
  readonly image: string
  /** If set, the database is built from its image and this line. */
  readonly dockerfile?: string
  /** The database's mount. */
  readonly source: string
  readonly target: string
  readonly driver: string
  readonly pgdata?: string
  readonly command?: readonly string[]
  readonly labels?: readonly string[]
  readonly node: string
  /** If set, the stack has a second service with these mounts. */
  readonly uploads?: readonly string[]
}

export function toCompose(stack: string, file: GuardedFile): string {
  const { image, source, target, driver, command, labels, uploads } = file
  const deploy = {
    placement: { constraints: [`node.hostname==${file.node}`] },
    update_config: { monitor: '1s' },
    restart_policy: { delay: '1s' },
  }
  const db = {
    ...(file.dockerfile === undefined ? { image } : { build: 'db' }),
    command,
    environment: {
      POSTGRES_PASSWORD: 'secret',
      POSTGRES_DB: 'shop',
      POSTGRES_INITDB_ARGS: '--no-sync',
      PGDATA: file.pgdata,
    },
    healthcheck: {
      test: 'pg_isready -h 127.0.0.1 -U postgres',
      interval: '10s',
      start_period: '5m',
      start_interval: '1s',
    },
    networks: ['back'],
    volumes: [`${source}:${target}`],
    stop_grace_period: '1m',
    deploy: { ...deploy, labels },
  }
  const web = {
    image: 'postgres:15',
    command: 'sleep 9999',
    stop_signal: 'SIGKILL',
    networks: ['back'],
    volumes: uploads,
    deploy,
  }
  return JSON.stringify({
    services: { db, ...(uploads && { web }) },
    networks: { back: { external: true, name: `${stack}_db-net` } },
    volumes: {
      data: { driver, ...(driver === 'replicated' && { driver_opts: { copies: '1' } }) },
      other: {},
      uploads: {},
      files: {},
    },
  })
}

export class GuardedStack {
  readonly name: string
  /** The file that `deploy` edits. */
  file: GuardedFile
  readonly #cluster: TestCluster
  readonly #manager: TestHost
  #database: Database | undefined

  constructor(cluster: TestCluster, name: string, file: Partial<GuardedFile> = {}) {
    this.name = name
    this.file = { image: 'postgres:15', source: 'data', target: DATA, driver: 'local', node: 'm1', ...file }
    this.#cluster = cluster
    this.#manager = cluster.host('m1')
  }

  get database(): Database {
    return this.#database ?? assert.fail('the stack has not started')
  }

  /** Deploys the stack, and starts the client. */
  async start(deploy: () => Promise<unknown> = () => this.change({})): Promise<this> {
    await this.#manager.docker('network', 'create', '--driver', 'overlay', '--attachable', `${this.name}_db-net`)
    await deploy()
    const options = { engine: 'postgres', name: `${this.name}_db` } as const
    this.#database = await Database.adopt(this.#cluster, this.#manager, options, () => this.findContainer('db'))
    await this.database.startWriter()
    return this
  }

  async findContainer(service: 'db' | 'web'): Promise<{ readonly host: TestHost; readonly container: string }> {
    const host = this.#cluster.host(this.file.node)
    const filters = JSON.stringify({ label: [`com.docker.swarm.service.name=${this.name}_${service}`] })
    const containers = (await host.api('GET', `/containers/json?filters=${filters}`)).body as { Id: string }[]
    return { host, container: containers.map(({ Id }) => Id).join('\n') }
  }

  /** Deploys the file with an edit, which the next deployment does not have. */
  deploy(client: 'docker' | 'essaim', edit: Partial<GuardedFile>, ...flags: readonly string[]): Promise<CommandResult> {
    const file = { ...this.file, ...edit }
    const directory = join(this.#manager.host.stateDir, this.name)
    mkdirSync(join(directory, 'db'), { recursive: true })
    writeFileSync(join(directory, 'db/Dockerfile'), `FROM ${file.image}\n${file.dockerfile ?? ''}\n`)
    writeFileSync(join(directory, 'compose.yaml'), toCompose(this.name, file))
    const args = [
      'stack',
      'deploy',
      '--resolve-image=never',
      '-c',
      join(directory, 'compose.yaml'),
      ...flags,
      this.name,
    ]
    return client === 'docker' ? this.#manager.tryDocker(...args) : tryEssaim(this.#manager, ...args)
  }

  /** Deploys an edit that must succeed, and keeps it. Returns the output. */
  async change(edit: Partial<GuardedFile>, ...flags: readonly string[]): Promise<string> {
    const { status, stdout, stderr } = await this.deploy('essaim', edit, ...flags)
    assert.equal(status, 0, stdout + stderr)
    this.file = { ...this.file, ...edit }
    return stdout + stderr
  }

  /** As `change`, and accepts the risks if the plan has any. */
  async changeWithConsent(edit: Partial<GuardedFile>): Promise<void> {
    const { status, stderr } = await this.deploy('essaim', edit)
    if (status === 0) this.file = { ...this.file, ...edit }
    else await this.change(edit, '--confirm', findToken(stderr))
  }

  /** Deploys an edit that must fail. Returns the output. */
  async fail(edit: Partial<GuardedFile>, ...flags: readonly string[]): Promise<string> {
    const { status, stdout, stderr } = await this.deploy('essaim', edit, ...flags)
    assert.notEqual(status, 0, stdout + stderr)
    return stdout + stderr
  }

  /** As `fail`, and the database must not have stopped. */
  async refuse(edit: Partial<GuardedFile>, ...flags: readonly string[]): Promise<string> {
    const { container } = await this.findContainer('db')
    const output = await this.fail(edit, ...flags)
    assert.equal((await this.findContainer('db')).container, container, output)
    return output
  }

  /** Checks that the database takes rows, and has all that it has acknowledged. Returns its major version. */
  async check(): Promise<string> {
    await this.database.moreRows()
    assert.deepEqual(await this.database.missingRows(), [])
    return (await this.database.query('show server_version')).replace(/\D.*/, '')
  }

  /** Keeps the volumes. */
  async remove(): Promise<void> {
    await this.#manager.docker('stack', 'rm', this.name)
    await eventually('the database to stop', async () => (await this.findContainer('db')).container === '')
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#database?.stopWriter()
    await this.remove()
  }
}

export const loadBothVersions = ({ hosts }: TestCluster): Promise<void> =>
  loadImages(hosts, 'postgres', 'postgres-next')
