/** A cluster of two hosts with objects of every kind, for tests that compare the docker and essaim commands. */
import { spawn, type ChildProcess } from 'node:child_process'
import { mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { eventually, TestCluster, type TestHost } from './cluster.ts'
import { comparableOutput, makePair, type Pair } from './command-pairs.ts'
import { settledTasks } from './service-tasks.ts'

export interface CommandFixture extends AsyncDisposable {
  readonly directory: string
  readonly pair: Pair
}

const STACK = `services:
  web:
    image: demo:1
    deploy: { replicas: 2, labels: { tier: front } }
    ports: ["8090:80"]
    environment: { A: "1" }
`
const OVERRIDE = `services:
  web:
    environment: { A: "2", B: "3" }
    command: ["sleep", "1000"]
`

/** Starts the cluster. `name` and `prefix` are options of `TestCluster.start`. */
export async function startCommandFixture(name: string, prefix: string): Promise<CommandFixture> {
  const directory = mkdtempSync(join(tmpdir(), `${name}-lines-`))
  const cluster = await TestCluster.start({ name, prefix, hosts: ['m1', 'w1'] })
  const stop = async (): Promise<void> => {
    await cluster[Symbol.asyncDispose]()
    rmSync(directory, { recursive: true, force: true })
  }
  try {
    await cluster.formSwarm(['m1'])
    await cluster.importDemoImage('demo:1')
    writeFileSync(join(directory, 'vars.env'), 'V=1\n')
    symlinkSync('vars.env', join(directory, 'link.env'))
    writeBuildContext(join(directory, 'built'))
    writeFileSync(join(directory, 'stack.yml'), STACK)
    writeFileSync(join(directory, 'pile.yml'), STACK.replace('8090', '8091'))
    writeFileSync(join(directory, 'override.yml'), OVERRIDE)
    mkdirSync(join(directory, 'config'))
    const host = cluster.host('m1')
    await createObjects(host, directory)
    const endRegistries = await startRegistries(host, directory)
    // A push prints other messages for layers that the registry already has.
    await host.docker('tag', 'demo:1', '127.0.0.1:5000/mine/demo')
    await host.docker('push', '127.0.0.1:5000/mine/demo')
    await host.docker('rmi', '127.0.0.1:5000/mine/demo')
    return {
      directory,
      pair: makePair(host.socket, {
        DOCKER_CONFIG: join(directory, 'config'),
        DOCKER_BUILDKIT: '0',
        HOME: directory,
        PAIR_DIRECTORY: directory,
      }),
      [Symbol.asyncDispose]: async () => {
        endRegistries()
        await stop()
      },
    }
  } catch (error) {
    await stop()
    throw error
  }
}

function writeBuildContext(directory: string): void {
  mkdirSync(join(directory, 'sub'), { recursive: true })
  for (const [name, text] of Object.entries({
    'a.txt': 'one\n',
    'sub/b.txt': 'two\n',
    'x.log': 'left out\n',
    '.dockerignore': '*.log\nodd\n',
    Dockerfile:
      'ARG TAG=1\nFROM demo:${TAG} AS first\nARG V\nRUN echo "v=$V" >/v; cat /v\nFROM demo:1\nCOPY --from=first /v /\nCOPY . /c/\nRUN ls -A /c\nCMD ["cat", "/v"]\n',
    failing: 'FROM demo:1\nRUN echo out; echo err >&2; exit 3\n',
    odd: 'FROM demo:1\n\nRUNN x\n',
  }))
    writeFileSync(join(directory, name), text)
}

async function createObjects(host: TestHost, directory: string): Promise<void> {
  const docker = async (line: string, ...more: readonly string[]): Promise<string> =>
    host.docker(...line.split(' '), ...more)
  await docker('network create --subnet 10.77.0.0/24 --label a=b mine')
  await docker('network create -d overlay --attachable over')
  await docker('volume create --label a=b data')
  await docker(
    'run -d --name box --network mine -p 8081:80 -p 127.0.0.1:9000:90/udp -l k=v -l q=w -v data:/data -e E=1 demo:1 sleep 1000000',
  )
  await host.tryDocker('run', '--name', 'off', 'demo:1', 'sh', '-c', 'echo one; echo two >&2; exit 3')
  for (const [kind, name] of [
    ['secret', 'hush'],
    ['secret', 'bound'],
    ['config', 'plain'],
    ['config', 'attached'],
  ] as const)
    await docker(`${kind} create --label a=b ${name} ${join(directory, 'vars.env')}`)
  await docker('service create -d --name web --replicas 2 -p 8080:80 -l a=b demo:1')
  await docker('service create -d --name everywhere --mode global demo:1')
  await docker(
    'service create -d --name say --constraint node.role==manager demo:1 sh -c',
    'echo one; echo two >&2; sleep 1000000',
  )
  await docker(
    'service create -d --name rich --secret bound --config attached --network over --env A=1 --label x=y --container-label c=d --constraint node.role==manager --placement-pref spread=node.labels.z --limit-cpu .5 --limit-memory 64m --reserve-memory 8m --restart-condition on-failure --restart-delay 2s --restart-max-attempts 4 --restart-window 1m --update-parallelism 2 --update-delay 3s --update-order start-first --update-failure-action rollback --update-max-failure-ratio .2 --rollback-parallelism 0 --stop-grace-period 7s --mount type=volume,source=dd,target=/d --dns 1.1.1.1 --host a:1.2.3.4 --hostname h -w /tmp -u 1 --read-only --init --health-cmd true --health-interval 10s --log-driver json-file --log-opt max-size=1m -p mode=host,target=81,published=8181 demo:1 sleep 1000000',
  )
  await docker(`stack deploy -d=true -c ${join(directory, 'stack.yml')} demo`)
  for (const [service, count] of [
    ['web', 2],
    ['everywhere', 2],
    ['say', 1],
    ['rich', 1],
    ['demo_web', 2],
  ] as const)
    await settledTasks(host, service, count)
  await eventually('the output of the service', async () =>
    (await host.docker('service', 'logs', '--raw', 'say')).includes('one'),
  )
}

/** Returns the command lines in a file of test/e2e/command-lines, without comments. */
export function linesOf(file: string, directory: string): readonly string[] {
  const text = readFileSync(join(import.meta.dirname, '../e2e/command-lines', file), 'utf8')
  return text
    .split('\n')
    .filter((line) => line !== '' && !line.startsWith('#'))
    .map((line) => line.replaceAll('DIRECTORY', directory))
}

export interface Compared {
  readonly docker: unknown
  readonly essaim: unknown
}

/** Runs both clients concurrently, so that they print the same ages. Only for commands that change nothing. */
export async function compareConcurrently(pair: Pair, line: string, input?: string): Promise<Compared> {
  const [docker, essaim] = await Promise.all([pair.docker(line, input), pair.essaim(line, input)])
  return { docker: comparableOutput(docker), essaim: comparableOutput(essaim) }
}

/** The user `me` with the password `secret`. The registry only supports bcrypt. */
const PASSWORDS = 'me:$2y$05$abcdefghijklmnopqrstuuOQiyCxlgf/oeuTqixKmWdcYUh4Hjl0a\n'

/** Starts an open and a password-protected registry on the host's loopback. Returns a function that stops them. */
export async function startRegistries(host: TestHost, directory: string): Promise<() => void> {
  const passwords = join(directory, 'passwords')
  writeFileSync(passwords, PASSWORDS)
  const started = [
    startRegistry(host, directory, 5000, ''),
    startRegistry(host, directory, 5001, `auth: { htpasswd: { realm: test, path: ${passwords} } }\n`),
  ]
  await eventually('the registry', () => host.host.run(['curl', '--silent', '--fail', 'http://127.0.0.1:5000/v2/']))
  await eventually('the registry with passwords', () =>
    host.host.run(['curl', '--silent', '--fail', '--user', 'me:secret', 'http://127.0.0.1:5001/v2/']),
  )
  return () => started.forEach((registry) => registry.kill('SIGKILL'))
}

function startRegistry(host: TestHost, directory: string, port: number, auth: string): ChildProcess {
  const configuration = join(directory, `registry-${port}.yml`)
  writeFileSync(
    configuration,
    `version: 0.1\nlog: { level: error }\nstorage: { filesystem: { rootdirectory: ${directory}/registry-${port} } }\nhttp: { addr: 127.0.0.1:${port} }\n${auth}`,
  )
  const [file, ...args] = host.host.enter(['docker-registry', 'serve', configuration])
  return spawn(file, args, { stdio: 'ignore' })
}
