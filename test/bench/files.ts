/**
 * Builds and file operations: how long an engine takes to move and pack files.
 *
 * Peer: dockerd 26.1, driven by the same client in the same run. The engines take turns. There are two kinds
 * of data: one large file of random bytes, and a directory of small files that compress to about a half. An engine
 * never has the layer that it is asked to commit, import, load or pull.
 *
 *     scripts/install-test-packages.sh bench
 *     npm run bench -- files [--json] [--rounds 3] [--megabytes 200] [--files 5000] [--only REGEXP] [--alone]
 */
import { randomBytes, randomUUID } from 'node:crypto'
import { appendFileSync, existsSync, mkdirSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { DOCKER, eventually, runCommand } from '../kit/cluster.ts'
import { PLUGINS, startPair, type BenchEngine } from './kit/engines.ts'
import { alternate, rowsOf, timed, type Measured } from './kit/rounds.ts'
import { print } from './kit/rows.ts'

const { values: options } = parseArgs({
  options: {
    json: { type: 'boolean' },
    alone: { type: 'boolean' },
    rounds: { type: 'string', default: '3' },
    megabytes: { type: 'string', default: '200' },
    files: { type: 'string', default: '5000' },
    /** Matches the names of the operations to run. */
    only: { type: 'string', default: '' },
  },
})

const SMALL_FILE_BYTES = 26_000
const FILES_A_DIRECTORY = 100
/** Each engine has a registry on its own host. */
const PUSHED = '127.0.0.1:5000/pushed'

await using pair = await startPair({ peer: !options.alone })
const engines = options.alone ? [pair.ours] : [pair.ours, pair.peer]
const { directory } = pair
const megabytes = Number(options.megabytes)

const context = join(directory, 'context')
for (let index = 0; index < Number(options.files); index += 1) {
  const below = join(context, `directory-${Math.floor(index / FILES_A_DIRECTORY)}`)
  mkdirSync(below, { recursive: true })
  writeFileSync(join(below, `file-${index}`), randomBytes(SMALL_FILE_BYTES / 2).toString('hex'))
}
writeFileSync(join(context, 'Dockerfile'), `FROM ${pair.image}\nCOPY . /context/\n`)
const large = join(directory, 'large')
for (let written = 0; written < megabytes; written += 1) appendFileSync(large, randomBytes(1 << 20))
const config = join(directory, 'docker-config')
mkdirSync(config)
if (existsSync(PLUGINS)) symlinkSync(PLUGINS, join(config, 'cli-plugins'))
/** Path for the output of `cp`, `export` and `save`. It is removed before each measurement. */
const out = join(directory, 'out')

async function build(engine: BenchEngine, builder: 'BuildKit' | 'classic', ...flags: readonly string[]): Promise<void> {
  const command = builder === 'BuildKit' ? ['buildx', 'build'] : ['build']
  const { status, stderr } = await runCommand(
    DOCKER,
    ['-H', `unix://${engine.socket}`, ...command, ...flags, '-t', 'context', context],
    {
      env: { DOCKER_CONFIG: config, HOME: directory, DOCKER_BUILDKIT: builder === 'BuildKit' ? '1' : '0' },
    },
  )
  if (status !== 0) throw new Error(`${engine.kind}: ${stderr}`)
}

/**
 * Returns an action that builds a RUN step on top of the context. Its command is new each time, and so are its files.
 */
const buildRun =
  (command: string): Action =>
  async (engine) => {
    const dockerfile = join(directory, 'run.Dockerfile')
    writeFileSync(dockerfile, `FROM ${pair.image}\nCOPY . /context/\nRUN ${command} && echo ${randomUUID()} >/id\n`)
    await build(engine, 'BuildKit', '--network', 'none', '--file', dockerfile)
  }

type Action = (engine: BenchEngine) => Promise<unknown>

/** Returns an action that runs only the first time for each engine. */
function once(action: Action): Action {
  const done = new Set<BenchEngine>()
  return async (engine) => {
    if (!done.has(engine)) await action(engine)
    done.add(engine)
  }
}

const docker =
  (...args: readonly string[]): Action =>
  (engine) =>
    engine.docker(...args)
/** Removes something that may not exist. */
const remove =
  (...args: readonly string[]): Action =>
  (engine) =>
    engine.tryDocker(...args, '--force')
const container = (name: string, files: string): Action =>
  once(async (engine) => {
    await engine.docker('run', '--detach', '--name', name, '--network', 'none', pair.image, 'sleep', '1000000')
    await engine.docker('cp', files, `${name}:/data`)
  })
const withLarge = container('large', large)
const withSmall = container('small', context)
const removeData = (name: string): Action => docker('exec', name, 'busybox', 'rm', '-r', '/data')
const built = once((engine) => build(engine, 'BuildKit'))
const archiveOf = (engine: BenchEngine, kind: string): string => join(directory, `${kind}-${engine.kind}.tar`)

const registry = once(async ({ host }) => {
  const file = join(host.stateDir, 'registry.yml')
  const storage = { filesystem: { rootdirectory: join(host.stateDir, 'registry') } }
  writeFileSync(file, JSON.stringify({ version: '0.1', storage, http: { addr: '127.0.0.1:5000' } }))
  const logFile = join(host.stateDir, 'registry.log')
  host.spawn(['docker-registry', 'serve', file], { logFile })
  await eventually('the registry', async () => (await runCommand('grep', ['listening on', logFile])).status === 0)
})

/** Makes an image of the small files that the registry does not have. */
async function newImage(engine: BenchEngine): Promise<void> {
  await engine.tryDocker('rmi', PUSHED)
  await engine.docker('exec', 'small', 'sh', '-c', 'echo >>/changed')
  await engine.docker('commit', 'small', PUSHED)
}

async function writeLogs(engine: BenchEngine): Promise<void> {
  const script = `yes ${'0123456789'.repeat(7)} | head -c ${megabytes * 2 ** 20}`
  await engine.docker('run', '--detach', '--name', 'logs', '--log-opt', 'max-size=20g', pair.image, 'sh', '-c', script)
  await engine.docker('wait', 'logs')
}

async function readLogs(engine: BenchEngine): Promise<void> {
  const { status } = await runCommand('sh', ['-c', `${DOCKER} -H unix://${engine.socket} logs logs >/dev/null`])
  if (status !== 0) throw new Error(`${engine.kind}: docker logs exited with status ${status}`)
}

/** Returns an action that creates an image or container unless an earlier operation has left it. */
const unlessThere =
  (name: string, ...actions: readonly Action[]): Action =>
  async (engine) => {
    if ((await engine.tryDocker('inspect', name)).status !== 0) for (const action of actions) await action(engine)
  }
const committed = unlessThere('committed', withLarge, docker('commit', 'large', 'committed'))

/** The actions of one round. Only the last one is measured. */
const OPERATIONS: Readonly<Record<string, readonly Action[]>> = {
  'rebuild without changes, BuildKit': [built, (engine) => build(engine, 'BuildKit')],
  'rebuild without changes, classic': [
    once((engine) => build(engine, 'classic')),
    (engine) => build(engine, 'classic'),
  ],
  'rebuild after one change, BuildKit': [
    built,
    async () => appendFileSync(join(context, 'changed'), '.'),
    (engine) => build(engine, 'BuildKit'),
  ],
  'RUN that writes a large file': [built, buildRun(`busybox head -c ${megabytes * 2 ** 20} /dev/urandom >/large`)],
  'RUN that writes small files': [built, buildRun('busybox cp -r /context /copy')],
  'cp in, large file': [withLarge, removeData('large'), docker('cp', large, 'large:/data')],
  'cp out, large file': [withLarge, docker('cp', 'large:/data', out)],
  commit: [withLarge, remove('rmi', 'committed'), docker('commit', 'large', 'committed')],
  export: [withLarge, docker('export', '--output', out, 'large')],
  import: [
    withLarge,
    once((engine) => engine.docker('export', '--output', archiveOf(engine, 'export'), 'large')),
    remove('rmi', 'imported'),
    (engine) => engine.docker('import', archiveOf(engine, 'export'), 'imported'),
  ],
  save: [committed, docker('save', '--output', out, 'committed')],
  load: [
    committed,
    once((engine) => engine.docker('save', '--output', archiveOf(engine, 'save'), 'committed')),
    docker('rmi', 'committed'),
    (engine) => engine.docker('load', '--input', archiveOf(engine, 'save')),
  ],
  'cp in, small files': [withSmall, removeData('small'), docker('cp', context, 'small:/data')],
  'cp out, small files': [withSmall, docker('cp', 'small:/data', out)],
  push: [withSmall, registry, newImage, docker('push', PUSHED)],
  pull: [
    unlessThere(PUSHED, withSmall, registry, newImage, docker('push', PUSHED)),
    docker('rmi', PUSHED),
    docker('pull', PUSHED),
  ],
  'write logs': [remove('rm', 'logs'), writeLogs],
  'read logs': [unlessThere('logs', writeLogs), readLogs],
}

for (const [name, actions] of Object.entries(OPERATIONS)) {
  if (!new RegExp(options.only).test(name)) continue
  const prepare = async (engine: BenchEngine): Promise<void> => {
    rmSync(out, { recursive: true, force: true })
    for (const action of actions.slice(0, -1)) await action(engine)
    // The client syncs the files of `export` and `save`. It must not wait for what was written before.
    await runCommand('sync', ['--file-system', directory])
  }
  const measure = (engine: BenchEngine): Promise<Measured> => timed(engine, async () => await actions.at(-1)?.(engine))
  print(rowsOf(name, await alternate(engines, Number(options.rounds), measure, prepare)))
}
