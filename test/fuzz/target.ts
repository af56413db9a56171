/** The cluster that is fuzzed: a manager `m1` with all its ports open, and a worker `w1`. */
import { execFileSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { eventually, TestCluster } from '../kit/cluster.ts'
import { portOfBlobs } from '../kit/node-ports.ts'
import { settledTasks } from '../kit/service-tasks.ts'
import { TestUsers } from '../kit/users.ts'
import { DASHBOARD_DOMAIN } from './ports.ts'
import { FuzzSession } from './session.ts'

const API_PORT = 2375
const USERS_PORT = 2376
export const METRICS_PORT = 9323
export const IMAGE = 'fuzz:1'

export interface FuzzTarget extends AsyncDisposable {
  readonly cluster: TestCluster
  readonly session: FuzzSession
}

export async function startTarget(name: string): Promise<FuzzTarget> {
  await using started = new AsyncDisposableStack()
  const directory = mkdtempSync(join(tmpdir(), 'fuzz-'))
  started.defer(() => rmSync(directory, { recursive: true }))
  const tls = serverCertificate(directory)
  const cluster = await TestCluster.start({
    name,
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
  started.use(cluster)
  const session = await begin(cluster, tls)
  const running = started.move()
  return { cluster, session, [Symbol.asyncDispose]: () => running.disposeAsync() }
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
  using users = new TestUsers(cluster, manager)
  await users.run(
    'local',
    `essaim http enable --acme-directory https://127.0.0.1:1/; essaim api enable; essaim dashboard enable --domain ${DASHBOARD_DOMAIN}`,
  )
  await eventually('the dashboard to respond', () =>
    cluster.curl(`https://${DASHBOARD_DOMAIN}`, '--fail', '--insecure', '--connect-to', `::${manager.address}:`),
  )
  const container = (host: typeof manager): Promise<string> =>
    host.docker('ps', '--quiet', '--filter', 'label=com.docker.swarm.service.name=web')
  return await FuzzSession.begin({
    cluster,
    manager,
    worker,
    metricsPort: METRICS_PORT,
    usersPort: USERS_PORT,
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
