/** Real init programs and language runtimes get the same signals, and end with the same codes, as with dockerd. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'
import { startDockerd } from '../kit/docker-hosts.ts'

/** The image has only links into /usr, where the containers get this machine's programs. */
const IMAGE = 'links:1'
const MOUNTS = ['--volume', '/usr:/usr:ro', '--volume', `${process.execPath}:/node:ro`]

/** Each prints `ready`, then a line for each signal. After SIGTERM, it waits a moment for a second one. */
const PROGRAMS = {
  bash: [
    'bash',
    '-c',
    'trap "echo HUP" HUP; trap "echo TERM; n=3" TERM; n=-1; echo ready; while ((n--)); do sleep 0.1; done; exit 5',
  ],
  node: [
    '/node',
    '--eval',
    `process.on('SIGHUP', () => console.log('HUP'))
    process.on('SIGTERM', () => { console.log('TERM'); setTimeout(() => process.exit(5), 300) })
    setInterval(() => {}, 1000)
    console.log('ready')`,
  ],
  python: [
    '/usr/bin/python3',
    '-uc',
    `from signal import *
pthread_sigmask(SIG_BLOCK, [SIGHUP, SIGTERM])
print('ready')
while sigwait([SIGHUP, SIGTERM]) == SIGHUP: print('HUP')
print('TERM')
exit(6 if sigtimedwait([SIGTERM], 0.3) else 5)`,
  ],
}

const INITS = {
  'as the first process': [IMAGE],
  'with --init': ['--init', IMAGE],
  'under tini': [IMAGE, 'tini', '--'],
  'under dumb-init': [IMAGE, 'dumb-init', '--single-child'],
  'under catatonit': [IMAGE, 'catatonit', '--'],
}

let cluster: TestCluster
let engines: readonly TestHost[]

before(async () => {
  cluster = await TestCluster.start({ name: 'lsig', hosts: ['m1'] })
  engines = [cluster.host('m1'), await startDockerd(cluster, await cluster.network.addHost('old', 21))]
  const archive = join(cluster.network.options.stateDir, 'links.tar')
  execFileSync('sh', ['-c', 'cd /; tar --create --no-recursion --file "$0" bin lib*', archive])
  for (const engine of engines) await engine.docker('import', archive, IMAGE)
})
after(() => cluster[Symbol.asyncDispose]())

const untilLogged = (engine: TestHost, id: string, word: string): Promise<unknown> =>
  eventually(word, async () => (await engine.docker('logs', id)).includes(word))

async function start(engine: TestHost, args: readonly string[]): Promise<string> {
  const id = await engine.docker('run', '--detach', '--network', 'none', ...MOUNTS, ...args)
  await untilLogged(engine, id, 'ready')
  return id
}

for (const [how, init] of Object.entries(INITS)) {
  for (const [name, program] of Object.entries(PROGRAMS))
    test(`${name} ${how} gets each signal once`, async () => {
      for (const engine of engines) {
        const id = await start(engine, [...init, ...program])
        await engine.docker('kill', '--signal', 'HUP', id)
        await untilLogged(engine, id, 'HUP')
        await engine.docker('stop', id)
        assert.equal(await engine.docker('logs', id), 'ready\nHUP\nTERM', engine.name)
        assert.equal(await engine.docker('wait', id), '5', engine.name)
      }
    })

  test(`a program without a handler ${how} ends with the same code as in Docker`, async (t) => {
    const stop = async (engine: TestHost): Promise<string> => {
      const id = await start(engine, ['--stop-timeout', '3', ...init, 'sh', '-c', 'echo ready; exec sleep 999'])
      const begunMs = performance.now()
      await engine.docker('stop', id)
      t.diagnostic(`${engine.name} has stopped it in ${Math.round(performance.now() - begunMs)} ms`)
      return engine.docker('wait', id)
    }
    const [ours, dockers] = await Promise.all(engines.map(stop))
    assert.equal(ours, dockers)
  })
}
