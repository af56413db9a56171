/**
 * Edits a stack with PostgreSQL at random, as a new user would, while a client writes rows. After each edit, no
 * acknowledged row may be lost, at most one server may run, and every task that waits must say why.
 */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import * as fc from 'fast-check'
import { eventually, type TestCluster, type TestHost } from './cluster.ts'
import { findToken } from './consent.ts'
import type { Database } from './databases.ts'
import { essaim, tryEssaim, type SlotTask } from './volumes.ts'

export const STACK = 'shop'
/** The name under which clients reach the database, whatever its service is called. Its volume is `<name>-data`. */
export const DATABASE = 'ledger'

const CHOICES = {
  /** Edits choose between the first two. */
  name: ['db', 'postgres', 'unused'],
  replicas: [1, 2],
  /** The managers do not recognise the second one. */
  image: ['postgres:15', 'shop/store:1'],
  args: [[], ['-c', 'work_mem=8MB']],
  driver: ['local', 'replicated'],
  order: ['stop-first', 'start-first'],
  node: ['m1', 'w1'],
  sidecar: [false, true],
} as const

export type StackFile = { readonly [Key in keyof typeof CHOICES]: (typeof CHOICES)[Key][number] }

export interface StackEdit {
  /** Each of these gets its other value. */
  readonly changes: readonly (keyof StackFile)[]
  readonly client: 'docker' | 'essaim'
  readonly mode: 'deploy' | 'prune' | 'remove first'
}

export const stackEdit: fc.Arbitrary<StackEdit> = fc.record({
  changes: fc.subarray(Object.keys(CHOICES) as (keyof StackFile)[], { minLength: 1, maxLength: 3 }),
  client: fc.constantFrom('docker', 'essaim'),
  mode: fc.constantFrom('deploy', 'deploy', 'prune', 'remove first'),
})

const FIRST = Object.fromEntries(Object.entries(CHOICES).map(([key, [first]]) => [key, first])) as StackFile

function toCompose({ name, replicas, image, args, driver, order, node, sidecar }: StackFile): object {
  const placement = { constraints: [`node.hostname==${node}`] }
  const volumes = ['data:/var/lib/postgresql/data']
  const server = {
    image,
    ...(args.length > 0 && { command: args }),
    environment: { POSTGRES_PASSWORD: 'secret', POSTGRES_DB: 'shop' },
    networks: { back: { aliases: [DATABASE] } },
    volumes,
    stop_grace_period: '1m',
    deploy: { replicas, placement, update_config: { order, monitor: '1s' }, restart_policy: { delay: '1s' } },
  }
  const backup = {
    image: 'postgres:15',
    command: ['bash', '-c', 'trap exit INT; while :; do pg_isready -h postgres -U postgres; sleep 1; done'],
    networks: ['back'],
    volumes,
    deploy: { placement },
  }
  return {
    version: '3.8',
    services: { [name]: server, ...(sidecar && { backup }) },
    networks: { back: { external: true, name: `${DATABASE}-net` } },
    volumes: { data: { name: `${DATABASE}-data`, driver } },
  }
}

export class EditedStack {
  file = FIRST
  readonly #cluster: TestCluster
  readonly #manager: TestHost

  constructor(cluster: TestCluster, manager: TestHost) {
    this.#cluster = cluster
    this.#manager = manager
  }

  /** Deploys the edit. If the client names a fix, it follows that advice, and deploys again. */
  async apply({ changes, client, mode }: StackEdit): Promise<void> {
    const flipped = changes.map((key) => [key, CHOICES[key].find((value) => value !== this.file[key])] as const)
    this.file = { ...this.file, ...Object.fromEntries(flipped) }
    const path = join(this.#manager.host.stateDir, 'stack.yaml')
    writeFileSync(path, JSON.stringify(toCompose(this.file)))
    const run = (...args: readonly string[]) =>
      client === 'docker' ? this.#manager.tryDocker(...args) : tryEssaim(this.#manager, ...args)
    if (mode === 'remove first') assert.equal((await run('stack', 'rm', STACK)).status, 0)
    const flags = ['--detach=true', '--resolve-image=never', ...(mode === 'prune' ? ['--prune'] : [])]
    await eventually(`the deployment of ${JSON.stringify(this.file)}`, async () => {
      const { status, stderr } = await run('stack', 'deploy', ...flags, '--compose-file', path, STACK)
      // `essaim` refuses to strand the volume. `docker` only warns, and a warning about the sidecar needs no fix.
      const subject = status === 0 ? `${STACK}_${this.file.name}: ` : ''
      const mustPrune = RegExp(`${subject}.*deploy with --prune`).test(stderr) && !flags.includes('--prune')
      if (mustPrune) flags.push('--prune')
      if (status === 0 && !mustPrune) return true
      const isHarmless = /do not show which is newer|not been deployed with essaim before/.test(stderr)
      if (isHarmless && !stderr.includes('would be down')) flags.push('--confirm', findToken(stderr))
      const fix = /"essaim ((?:volume update|stack cancel) [^"]+)"/.exec(stderr)?.[1]
      if (fix !== undefined) await essaim(this.#manager, ...fix.split(' '))
      throw new Error(stderr)
    })
  }

  /** Returns the running containers that have a server process. */
  async listServers(): Promise<readonly { readonly host: TestHost; readonly container: string }[]> {
    const found = []
    for (const host of this.#cluster.hosts) {
      const listed = await host.docker('ps', '--no-trunc', '--format', '{{.ID}} {{.Command}}')
      for (const [, container = ''] of listed.matchAll(/^(\w+) "docker-entrypoint.sh (?:postgres|-c)/gm))
        found.push({ host, container })
    }
    return found
  }

  /** Waits until one server runs, and each other task either runs or says why not. Returns those reasons. */
  settle(): Promise<readonly string[]> {
    return eventually('every task to run or to say why it waits', async () => {
      const tasks = (await this.#manager.api('GET', '/tasks')).body as SlotTask[]
      const alive = tasks.filter(({ Status }) => !/complete|shutdown|failed|rejected|orphaned/.test(Status.State))
      const waiting = alive.filter(
        ({ Status, DesiredState }) => `${Status.State} ${DesiredState}` !== 'running running',
      )
      const reasons = waiting.map(({ Status }) => Status.Err ?? '')
      const isExplained = reasons.every((reason) => /^database in use by|^volume \S+ is on node/.test(reason))
      if (!isExplained || (await this.listServers()).length === 0)
        throw new Error(JSON.stringify(waiting.map(({ Status }) => Status)))
      return reasons
    })
  }

  /** Checks the rules after an edit. Returns why tasks wait. */
  async check(database: Database): Promise<readonly string[]> {
    const reasons = await this.settle()
    await database.moreRows(20)
    assert.ok((await this.listServers()).length <= 1, 'two servers run')
    assert.deepEqual(await database.missingRows(), [])
    return reasons
  }
}
