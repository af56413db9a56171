/** For the same command line, docker and essaim send the same request to an engine that records it. */
import assert from 'node:assert/strict'
import { mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import {
  DOCKER,
  dockerIsMissing,
  makeClients,
  pruned,
  Recorder,
  run,
  type Clients,
  type Recorded,
} from './command-line.ts'

let clients: Clients
const recorder = new Recorder()

before(async () => {
  clients = await makeClients((directory) => join(directory, 'recorder.sock'))
  mkdirSync(join(clients.directory, 'config'))
  writeFileSync(join(clients.directory, 'env'), '# a comment\nFROM_FILE=1\n\n  INDENTED=2\n')
  writeFileSync(join(clients.directory, 'labels'), 'from=file\nbare\n')
  await recorder.listen(join(clients.directory, 'recorder.sock'))
})

after(async () => {
  await recorder.close()
  clients.remove()
})

/** Returns the last request. Earlier requests are lookups, which may differ. */
function essential(recorded: readonly Recorded[]): unknown {
  const last = recorded.at(-1)
  if (last === undefined) return undefined
  const [method = '', url = ''] = last.line.split(' ')
  const { pathname, searchParams } = new URL(url, 'http://engine')
  const query = [...searchParams]
    .filter(([, value]) => !['', '0', 'false', '{}'].includes(value))
    .map(([key, value]) => [key, key === 'filters' ? listed(value) : value])
    .sort(([a = ''], [b = '']) => (a < b ? -1 : 1))
  return { method, pathname, query: query.map((pair) => pair.join('=')), body: pruned(inOrder(last.body)) ?? null }
}

/** Normalises filters, because the engine accepts their values as lists and as sets. */
function listed(filters: string): string {
  const entries = Object.entries(JSON.parse(filters) as Record<string, string[] | Record<string, boolean>>)
  return JSON.stringify(
    entries.map(([key, values]) => [key, (Array.isArray(values) ? values : Object.keys(values)).sort()]).sort(),
  )
}

const CASES: Readonly<Record<string, string>> = {
  'a bare container': 'create busybox',
  'a command with flags of its own': 'create busybox ls -l --all',
  'streams of an interactive one': 'create -it --name x busybox sh',
  'streams by name': 'create -a stdin -a STDERR busybox',
  'ports, short, long and ranges':
    'create -p 80 -p 8080:80 -p 127.0.0.1:9000:90/udp -p 7000-7001:70-71 -p published=5000,target=50,protocol=udp --expose 1000-1001/udp -P busybox',
  'ports of every address of IPv6': 'create -p [::1]:8080:80 busybox',
  'volumes and mounts':
    'create -v /a:/b:ro -v /anonymous -v name:/data --mount type=bind,src=/q,dst=/r,readonly,bind-propagation=rshared --mount type=volume,source=v,target=/v,volume-nocopy,volume-label=a=b,volume-opt=k=v --mount type=tmpfs,dst=/t,tmpfs-size=10m,tmpfs-mode=1770 --tmpfs /run:size=64m --tmpfs /tmp --volumes-from other:ro --volume-driver local busybox',
  'one network with addresses':
    'create --network mine --ip 10.1.2.3 --ip6 fd00::3 --network-alias a --network-alias b --mac-address 02:42:ac:11:00:02 --link-local-ip 169.254.1.1 busybox',
  'several networks':
    'create --network name=one,alias=x,ip=10.0.0.5,driver-opt=k=v,gw-priority=5 --network two busybox',
  'a link': 'create --link db:database busybox',
  'network of another container': 'create --network container:other busybox',
  'network of the host': 'create --network host busybox',
  'names and resolvers':
    'create --add-host a:1.2.3.4 --add-host b=::1 --add-host c:host-gateway --dns 1.1.1.1 --dns-search example.org --dns-option ndots:2 -h name --domainname example.org busybox',
  limits:
    'create -m 64m --memory-reservation 32m --memory-swap -1 --memory-swappiness 10 --cpus 1.5 -c 512 --cpuset-cpus 0-1 --cpuset-mems 0 --cpu-period 1000 --cpu-quota 500 --pids-limit -1 --blkio-weight 300 --oom-kill-disable --oom-score-adj -5 --shm-size 1g --ulimit nofile=10:20 --ulimit core=0 busybox',
  'limits of devices':
    'create --blkio-weight-device /dev/x:100 --device-read-bps /dev/x:1m --device-write-bps /dev/x:2kb --device-read-iops /dev/x:5 --device-write-iops /dev/x:6 busybox',
  devices:
    'create --device /dev/null --device /dev/null:/dev/n --device /dev/null:/dev/n:r --device /dev/zero:rw --device vendor.com/class=name --device-cgroup-rule RULE --gpus all busybox',
  'a GPU by name': 'create --gpus "device=0,1",capabilities=utility busybox',
  isolation:
    'create --cap-add NET_ADMIN --cap-drop ALL --privileged --read-only --security-opt no-new-privileges --security-opt seccomp=unconfined --pid host --ipc private --uts host --userns host --cgroupns host --cgroup-parent /c --group-add 5 -u 1:2 --runtime crun --sysctl net.ipv4.ip_forward=1 busybox',
  'system paths without masks': 'create --security-opt systempaths=unconfined busybox',
  health:
    'create --health-cmd check --health-interval 3s --health-timeout 500ms --health-retries 4 --health-start-period 1m --health-start-interval 2s busybox',
  'no health': 'create --no-healthcheck busybox',
  'restart, stop and init': 'create --restart on-failure:3 --stop-signal SIGUSR1 --stop-timeout 5 --init busybox',
  'an entry point taken away': 'create --entrypoint= busybox',
  'logging, labels and annotations':
    'create --log-driver json-file --log-opt max-size=1m -l a=b -l bare --label-file DIRECTORY/labels --annotation x=y --storage-opt size=1g -w /work busybox',
  environment: 'create --env-file DIRECTORY/env -e A=1 -e B= -e NOT_THERE_AT_ALL busybox',
  'a platform': 'create --platform linux/arm64 busybox',
  'run in the background': 'run -d --rm busybox sleep 1',
  'run with input': 'run -i --rm busybox cat',
  'limits changed': 'update -m 64m --memory-swap 128m --cpus 2 --restart always x',
  'stop with a time and a signal': 'stop -t 5 -s TERM x',
  'stop immediately': 'stop -t=0 x',
  kill: 'kill -s HUP x',
  'remove with volumes': 'rm -fv x',
  rename: 'rename x y',
  'list with filters': 'ps -a -f label=a=b -f status=exited -f status=created -n 3 --no-trunc -s',
  wait: 'wait x',
  commit: 'commit -a me -m why -c ENV=1 --pause=false x example.org/repo/name:tag',
  'what changed': 'diff x',
  pull: 'pull --platform linux/amd64 -q example.org:5000/a/b:c',
  'save for a platform': 'save --platform linux/arm64/v8 -o DIRECTORY/saved busybox',
  'a network':
    'network create -d bridge --subnet 10.9.0.0/24 --gateway 10.9.0.1 --ip-range 10.9.0.128/25 --aux-address a=10.9.0.5 --internal --attachable -o k=v --label l=m mine',
  'a connection': 'network connect --ip 10.9.0.7 --alias a --alias b mine x',
  'a volume': 'volume create -d local -o type=tmpfs -o device=tmpfs --label a=b data',
  'a service':
    'service create --detach --name web --replicas 3 -p 8080:80 -p published=53,target=53,protocol=udp,mode=host -e A=1 -l a=b --container-label c=d --constraint node.role==worker --placement-pref spread=node.labels.rack --limit-cpu .5 --limit-memory 64m --limit-pids 9 --reserve-cpu 0.25 --reserve-memory 32m --generic-resource gpu=2 --restart-condition on-failure --restart-delay 2s --restart-max-attempts 4 --restart-window 1m --update-parallelism 2 --update-delay 3s --update-order start-first --update-failure-action rollback --update-monitor 4s --update-max-failure-ratio .2 --rollback-parallelism 0 --stop-grace-period 7s --stop-signal INT --mount type=volume,source=d,target=/d --dns 1.1.1.1 --host a:1.2.3.4 --hostname h -w /w -u 1 --read-only --init --cap-add NET_RAW --ulimit nofile=1:2 --sysctl a=b --log-driver none --endpoint-mode dnsrr --health-cmd x --no-resolve-image busybox sleep 9',
  'a global service': 'service create -d --mode global --no-resolve-image busybox',
  'a job': 'service create -d --mode replicated-job --replicas 6 --max-concurrent 2 --no-resolve-image busybox',
  'a swarm':
    'swarm init --advertise-addr 10.0.0.1 --listen-addr 0.0.0.0:2377 --data-path-port 5000 --default-addr-pool 10.20.0.0/16 --default-addr-pool-mask-length 26 --autolock --cert-expiry 48h --dispatcher-heartbeat 7s --task-history-limit 9 --max-snapshots 3 --snapshot-interval 500',
}

for (const [what, line] of Object.entries(CASES)) {
  test(`essaim and docker send the same request: ${what}`, { skip: dockerIsMissing }, async () => {
    const args = line.split(' ').map((word) => word.replace('DIRECTORY', clients.directory).replace('RULE', 'c 1:3 r'))
    const docker = await clients.docker(args)
    const expected = essential(recorder.take())
    const essaim = await clients.essaim(args)
    const got = essential(recorder.take())
    assert.notEqual(expected, undefined, `docker asked nothing: ${docker.stderr}`)
    assert.deepEqual(got, expected, essaim.stderr)
    assert.equal(essaim.status, docker.status)
  })
}

/** Sorts variables and binds. Their order has no meaning, and docker takes binds from a map. */
function inOrder(body: unknown): unknown {
  const { Env, HostConfig } = (body ?? {}) as {
    Env?: readonly string[] | null
    HostConfig?: { Binds?: readonly string[] | null }
  }
  return {
    ...(body as object),
    ...(Env !== undefined && Env !== null && { Env: [...Env].sort() }),
    ...(HostConfig?.Binds !== undefined &&
      HostConfig.Binds !== null && { HostConfig: { ...HostConfig, Binds: [...HostConfig.Binds].sort() } }),
  }
}

test('system prune sends the same requests, also with --all', { skip: dockerIsMissing }, async (t) => {
  recorder.accepts = true
  t.after(() => (recorder.accepts = false))
  for (const line of ['system prune -f', 'system prune -f --all --volumes --filter label=a']) {
    const sent = async (client: 'docker' | 'essaim'): Promise<unknown> => {
      assert.equal((await clients[client](line.split(' '))).status, 0)
      return recorder.take().map((request) => essential([request]))
    }
    assert.deepEqual(await sent('essaim'), await sent('docker'))
  }
})

test('a failing or missing ssh gives an error message without a stack trace', async () => {
  const over = async (script: string): Promise<{ readonly status: number; readonly stderr: string }> => {
    const directory = join(clients.directory, 'path')
    mkdirSync(directory)
    if (script !== '') writeFileSync(join(directory, 'ssh'), script, { mode: 0o755 })
    const response = await run(
      process.execPath,
      ['--', join(clients.directory, 'essaim.cjs'), '--host', 'ssh://far.example', 'ps'],
      { PATH: directory, HOME: clients.directory },
    )
    rmSync(directory, { recursive: true })
    return { status: response.status, stderr: response.stderr }
  }
  assert.deepEqual(await over('#!/bin/sh\necho no way there >&2; exit 255\n'), {
    status: 1,
    stderr:
      'no way there\nssh to far.example has exited with exit status 255, make sure the URL is valid, and essaim or docker is installed on the remote host\n',
  })
  assert.deepEqual(await over('#!/bin/sh\nkill -9 $$\n'), {
    status: 1,
    stderr: 'ssh to far.example was killed by SIGKILL\n',
  })
  assert.deepEqual(await over(''), {
    status: 1,
    stderr: 'Cannot connect to the engine at ssh://far.example. Is essaimd running?\n',
  })
})

test("credentials for the image's registry come from the credential helper", { skip: dockerIsMissing }, async () => {
  const directory = join(clients.directory, 'helper')
  mkdirSync(directory)
  writeFileSync(
    join(directory, 'config.json'),
    JSON.stringify({ credHelpers: { 'registry.example': 'stand-in' }, credsStore: 'nosuch' }),
  )
  writeFileSync(
    join(directory, 'docker-credential-stand-in'),
    '#!/bin/sh\nread server\necho "{\\"ServerURL\\":\\"$server\\",\\"Username\\":\\"me-$1\\",\\"Secret\\":\\"word\\"}"\n',
    { mode: 0o755 },
  )
  const asked = async (file: string, ...args: readonly string[]): Promise<unknown> => {
    const env = {
      PATH: `${directory}:${process.env['PATH'] ?? ''}`,
      HOME: directory,
      DOCKER_CONFIG: directory,
      DOCKER_HOST: `unix://${join(clients.directory, 'recorder.sock')}`,
    }
    await run(file, [...args, 'pull', 'registry.example/a/b:1'], env)
    const auth = recorder.take().at(-1)?.headers['auth'] ?? ''
    return JSON.parse(Buffer.from(auth, 'base64url').toString() || 'null')
  }
  const told = await asked(process.execPath, '--', join(clients.directory, 'essaim.cjs'))
  assert.deepEqual(told, { username: 'me-get', password: 'word', serveraddress: 'registry.example' })
  assert.deepEqual(told, await asked(DOCKER))
})

test('stack config prints the resolved compose file', async () => {
  const file = join(clients.directory, 'compose.yml')
  writeFileSync(file, 'services:\n  web:\n    image: "nginx:${TAG:-1}"\n')
  assert.deepEqual(await clients.essaim(['stack', 'config', '--compose-file', file]), {
    status: 0,
    stdout: 'services:\n  web:\n    image: nginx:1\n',
    stderr: '',
  })
})
