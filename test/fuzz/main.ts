/**
 * `npm run fuzz -- [--seconds N] [--rounds N] [--port NAME] [--seed N]` starts a manager and a worker, and sends
 * hostile input to each of their ports in turn.
 *
 * If a round finds a problem, it prints the problem and a command that repeats the round. The exit status is then 1.
 * With `--all`, the run continues with the next round.
 */
import { execFileSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { TestCluster } from '../kit/cluster.ts'
import { portOfBlobs } from '../kit/node-ports.ts'
import { settledTasks } from '../kit/service-tasks.ts'
import { isPortName, PORTS, type PortName } from './ports.ts'
import { FuzzSession, replayLine, roundsOf } from './session.ts'

const CASES_PER_ROUND = 150
const API_PORT = 2376
const METRICS_PORT = 9323
const IMAGE = 'fuzz:1'

const { values } = parseArgs({
  options: {
    seconds: { type: 'string' },
    rounds: { type: 'string' },
    port: { type: 'string' },
    seed: { type: 'string' },
    cases: { type: 'string' },
    all: { type: 'boolean', default: false },
  },
})
const number = (name: 'seconds' | 'rounds' | 'seed' | 'cases', otherwise: number): number => {
  const parsed = Number(values[name] ?? otherwise)
  if (!Number.isSafeInteger(parsed) || parsed < 0) throw new Error(`--${name} takes a whole number`)
  return parsed
}
if (values.port !== undefined && !isPortName(values.port))
  throw new Error(`there is no port ${values.port}; there are ${Object.keys(PORTS).join(', ')}`)
process.exitCode = await main(values.port)

async function main(only: PortName | undefined): Promise<number> {
  const seed = number('seed', Date.now() % 2 ** 31)
  const rounds = number('rounds', values.seconds === undefined ? 32 : Number.MAX_SAFE_INTEGER)
  const directory = mkdtempSync(join(tmpdir(), 'fuzz-'))
  try {
    const tls = serverCertificate(directory)
    await using cluster = await TestCluster.start({
      name: 'fuzz',
      prefix: '198.18.66',
      hosts: ['m1', 'w1'],
      flags: [
        '--host',
        `tcp://127.0.0.1:${API_PORT}`,
        '--tlsverify',
        '--tlscacert',
        tls.file,
        '--tlscert',
        tls.file,
        '--tlskey',
        tls.keyFile,
        '--metrics-addr',
        `127.0.0.1:${METRICS_PORT}`,
      ],
    })
    const session = await begin(cluster, tls)
    const until = values.seconds === undefined ? Infinity : performance.now() + number('seconds', 60) * 1_000
    const ports = only === undefined ? session.ports : [only]
    process.stdout.write(`seed ${seed}: ${ports.length} ports\n`)
    let count = 0
    let failed = 0
    // A single round uses the given seed directly, so that a failure can be repeated.
    for (const each of rounds === 1 && only !== undefined ? [{ port: only, seed }] : roundsOf(ports, seed)) {
      if (count >= rounds || performance.now() > until) break
      count += 1
      try {
        await session.round(each.port, each.seed, number('cases', CASES_PER_ROUND))
      } catch (error) {
        process.stdout.write(
          `${each.port}: ${error instanceof Error ? error.message : String(error)}\nrun again: ${replayLine(each.port, each.seed, number('cases', CASES_PER_ROUND))}\n`,
        )
        failed += 1
        if (!values.all) return 1
      }
    }
    await settledTasks(cluster.host('m1'), 'web', 2)
    process.stdout.write(
      `${count} rounds, ${session.cases} cases, ${session.responses} of them with a response; ${failed} found something; the cluster serves\n`,
    )
    return failed === 0 ? 0 : 1
  } finally {
    rmSync(directory, { recursive: true })
  }
}

async function begin(
  cluster: TestCluster,
  tls: { readonly certificate: string; readonly key: string },
): Promise<FuzzSession> {
  const manager = cluster.host('m1')
  const worker = cluster.host('w1')
  await cluster.formSwarm(['m1'])
  await cluster.importDemoImage(IMAGE)
  await manager.docker('network', 'create', '--driver', 'overlay', 'net')
  await manager.docker(
    'service',
    'create',
    '--detach',
    '--name',
    'web',
    '--mode',
    'global',
    '--network',
    'net',
    '--publish',
    '8080:80',
    IMAGE,
  )
  await settledTasks(manager, 'web', 2)
  const container = (host: typeof manager): Promise<string> =>
    host.docker('ps', '--quiet', '--filter', 'label=com.docker.swarm.service.name=web')
  return FuzzSession.begin({
    cluster,
    manager,
    worker,
    metricsPort: METRICS_PORT,
    blobPort: await portOfBlobs(manager),
    api: { port: API_PORT, ...tls },
    containers: { manager: await container(manager), worker: await container(worker) },
  })
}

/** Creates one self-signed certificate for both server and client. */
function serverCertificate(directory: string): {
  readonly file: string
  readonly keyFile: string
  readonly certificate: string
  readonly key: string
} {
  const file = join(directory, 'api.crt')
  const keyFile = join(directory, 'api.key')
  execFileSync(
    'openssl',
    [
      'req',
      '-x509',
      '-newkey',
      'ec',
      '-pkeyopt',
      'ec_paramgen_curve:P-256',
      '-nodes',
      '-keyout',
      keyFile,
      '-out',
      file,
      '-days',
      '1',
      '-subj',
      '/CN=api',
      '-addext',
      'subjectAltName=IP:127.0.0.1',
    ],
    { stdio: 'ignore' },
  )
  return { file, keyFile, certificate: readFileSync(file, 'utf8'), key: readFileSync(keyFile, 'utf8') }
}
