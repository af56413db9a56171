/**
 * Takes three machines with only systemd and sshd to a cluster, from a laptop with the packed client. Then upgrades and
 * reboots them under load, and adds a fourth one as a worker. The cases build on each other.
 */
import assert from 'node:assert/strict'
import { spawn, type ChildProcess } from 'node:child_process'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { VERSION } from '../../src/cli/version.ts'
import { eventually, ROOT } from '../kit/cluster.ts'
import { importServers, NODE_MOUNTS, SERVER_HEALTH } from '../kit/graceful-server.ts'
import { NEXT_VERSION } from '../kit/next-release.ts'
import { commandsOf } from '../kit/page.ts'
import { startLoad } from '../kit/steady-load.ts'
import { SystemdMachines, TIMEOUT_MS, type SystemdMachine } from '../kit/systemd-machine.ts'
import { changePackage, TestRelease } from '../kit/test-release.ts'

const REPOSITORY = 'http://192.0.2.1:8000'
const [INIT = '', ADD = ''] = commandsOf(join(ROOT, 'README.md')).get('Install it') ?? []
const REQUESTS_PER_SECOND = 20
const KEEPER = 'trap "echo stopped >>/data/log; exit" TERM; echo started >>/data/log; /busybox sleep 1d & wait'

let all: SystemdMachines
let release: TestRelease
let server: ChildProcess
let next: string
let m1: SystemdMachine, m2: SystemdMachine, m3: SystemdMachine, m4: SystemdMachine
/** The machines that are in the cluster, or are about to join. */
const nodes: SystemdMachine[] = []

/** Runs a command on the laptop, shows its output, and asserts its exit status. */
async function laptop(line: string, status = 0): Promise<string> {
  const result = await all.try(`exec 2>&1\n${line}`)
  console.log(`${new Date().toISOString().slice(11, 19)} $ ${line}\n${result.stdout}`)
  if (result.status !== status) await all.printLogs()
  assert.equal(result.status, status, line)
  return result.stdout.trim()
}

const until = (line: string, expected: RegExp): Promise<boolean> =>
  eventually(
    `${line}: ${String(expected)}`,
    async () => expected.test((await all.try(`sleep 2; ${line}`)).stdout),
    TIMEOUT_MS,
  )
const onEach = (script: string): Promise<string[]> => Promise.all(nodes.map((machine) => machine.run(script)))
const listPids = (): Promise<string[]> => onEach('pgrep --full "^/node/bin/node|^/busybox sleep" | sort')
const assertBare = (machine: SystemdMachine): Promise<string> =>
  machine.run('! ls -d /usr/lib/essaim 2>/dev/null && ! ls -d /var/cache/essaim* 2>/dev/null')

async function assertVersion(version: string): Promise<void> {
  const installed = await onEach("dpkg-query --show --showformat '${db:Status-Status} ${Version}' essaim")
  assert.deepEqual(installed, Array(nodes.length).fill(`installed ${version}`))
  await until(
    "essaim node ls --format '{{.Status}} {{.EngineVersion}}'",
    new RegExp(`^(Ready ${version}\n){${nodes.length}}$`),
  )
}

/** Asserts that no container restarts, and that `history` reports no outage. */
async function keepingContainers(work: () => Promise<unknown>): Promise<void> {
  const pids = await listPids()
  await withoutOutage(work)
  assert.deepEqual(await listPids(), pids)
}

async function withoutOutage(work: () => Promise<unknown>): Promise<void> {
  const listOutages = async () => (await all.run('essaim history')).match(/\w+ went down.*/g) ?? []
  const before = await listOutages()
  await work()
  assert.ok((await listOutages()).length <= before.length, await all.run('essaim history'))
}

/** Asserts that the service responds to every request that enters at these machines. */
async function underLoad(entrances: readonly SystemdMachine[], work: () => Promise<unknown>): Promise<void> {
  using load = startLoad(
    all,
    entrances.map(({ address }) => `http://${address}:8080/`),
    REQUESTS_PER_SECOND,
  )
  await work()
  const { responses, failures, losses } = await load.stop()
  console.log(`${responses} requests got a response`)
  assert.deepEqual(failures, {}, JSON.stringify(losses))
  assert.ok(responses > 100)
}

before(async () => {
  all = await SystemdMachines.start('machines', 4)
  ;[m1, m2, m3, m4] = all.machines as [SystemdMachine, SystemdMachine, SystemdMachine, SystemdMachine]
  nodes.push(m1, m2, m3)
  release = new TestRelease(all.directory)
  release.publish(release.current)
  const [file, ...args] = all.network.enterOutside([
    'busybox',
    'httpd',
    '-f',
    '-p',
    '8000',
    '-h',
    join(all.directory, 'repository'),
  ])
  server = spawn(file, args, { stdio: 'ignore' })
  await laptop(`node ${ROOT}/deploy/package/client.ts --out . --repository ${REPOSITORY} --key repository/essaim.asc
    tar -xzf essaim-*.tgz; ln -s ../package/main.cjs bin/essaim`)
})
after(async () => {
  server.kill()
  await all[Symbol.asyncDispose]()
})

test('a machine that cannot be a node is left as it was', async () => {
  await m1.run(
    "printf '#!/bin/sh\\necho no namespaces >&2; exit 1' >/usr/local/bin/unshare; chmod +x /usr/local/bin/unshare",
  )
  assert.match(await laptop(INIT, 1), /cannot be a node. Nothing was changed[^]*namespaces: no namespaces/)
  await m1.run('rm /usr/local/bin/unshare')
  await assertBare(m1)
})

test('a repository that another key has signed is refused', async () => {
  const stranger = `mkdir -m 700 other; export GNUPGHOME=$PWD/other; gpg --batch --quiet --passphrase '' --quick-generate-key Other ed25519 sign
    gpg --armor --export >other.asc; gpgconf --kill all; essaim swarm init --ssh root@192.0.2.11 --repository ${REPOSITORY} --key other.asc`
  assert.match(await laptop(stranger, 1), /is not signed/)
  await assertBare(m1)
})

test('one command installs the first manager and makes a context, and a second run changes nothing', async () => {
  assert.match(await laptop(INIT), /is the first manager/)
  const id = await laptop('essaim swarm update --dispatcher-heartbeat 5s >/dev/null; essaim node ls --quiet')
  assert.match(await laptop(INIT), /is a manager already/)
  // Debian's client has no `context show`.
  assert.equal(await laptop('docker context inspect --format {{.Name}}'), 'default')
  await laptop('docker context use $(essaim context show)')
  assert.equal(await laptop('docker node ls --quiet'), id)
})

test('blocked ports are named with their direction, before anything is installed', async () => {
  await m2.run(`nft 'table inet wall { chain i { type filter hook input priority 0; tcp dport 7946 drop; udp dport 4789 drop; }
    chain o { type filter hook output priority 0; tcp dport 2377 reject; }; }'`)
  const blocked = (await laptop('essaim node add --manager root@192.0.2.12', 1)).match(/\d+\/\w+ from \w+/g)
  await m2.run('nft delete table inet wall')
  assert.deepEqual(blocked, ['2377/tcp from m2', '7946/tcp from m1', '4789/udp from m1'])
  await assertBare(m2)
})

test('a second run completes an addition that a power cut has interrupted, and sudo logs no token', async () => {
  await m3.run("useradd --create-home --password '*' dev; echo 'dev ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/dev")
  const first = all.try('essaim node add --manager root@192.0.2.12')
  const unpacks = m2.run('until [ -e /usr/lib/essaim ]; do sleep 0.05; done')
  assert.equal(await Promise.race([unpacks, first]), '')
  await m2.cutPower()
  assert.equal((await first).status, 1)
  await until('ssh root@192.0.2.12 echo up', /up/)
  assert.match(await laptop(ADD.replace('root@192.0.2.13', 'dev@192.0.2.13')), /is the manager m2[^]*is the manager m3/)
  const log = await m3.run('journalctl --no-pager --identifier sudo')
  assert.match(log, /dial-stdio/)
  assert.doesNotMatch(log, /SWMTKN/)
})

test('services are deployed from the laptop', async () => {
  const docker = (...args: string[]): Promise<string> => laptop(`essaim ${args.map((arg) => `'${arg}'`).join(' ')}`)
  await importServers([{ docker }], 'web', 1)
  const mounts = NODE_MOUNTS.map((word) => word.replace(join(ROOT, 'node_modules'), '/opt'))
  const create = (flags: string, ...rest: readonly string[]) =>
    docker('service', 'create', '--quiet', ...flags.split(' '), ...rest)
  await create('--name web --replicas 2 --publish 8080:80', ...mounts, ...SERVER_HEALTH, 'web:1')
  await create('--name db --mount source=db,target=/data', 'web:1', '/busybox', 'sh', '-c', KEEPER)
  await create('--name agent --mode global --stop-grace-period 1s', 'web:1', '/busybox', 'sleep', '1d')
})

test('a package that does not start on one node ends with the old version everywhere, and no request is lost', async () => {
  const leader = await laptop("essaim node ls --format '{{.Hostname}} {{.ManagerStatus}}' | sed -n 's/ Leader//p'")
  const broken = release.change('98.0.0', `sed -i '1a [ $(uname -n) != ${leader} ] || exit 1' bin/essaimd`)
  await keepingContainers(() =>
    underLoad(nodes, async () => {
      const output = await laptop(`essaim swarm upgrade --package ${broken}`, 1)
      assert.match(output, /2 of 3 nodes done[^]*the new essaimd did not start.*All nodes have their old packages.$/)
    }),
  )
  await assertVersion(VERSION)
  assert.match(await laptop('essaim status', 1), /The upgrade has failed/)
  assert.doesNotMatch(await laptop('essaim swarm upgrade --undo >/dev/null; essaim status || true'), /upgrade/)
})

test('a node rolls back by itself if its new daemon never joins, and also after a power cut', async () => {
  const mute = release.change(
    '98.0.1',
    "sed -i '1a systemd-notify --ready; exec sleep 1d' bin/essaimd; sed -i 's/^Type=notify/&\\nNotifyAccess=all/' ../systemd/system/essaimd.service",
  )
  assert.match(
    await laptop(`essaim swarm upgrade --timeout 40s --package ${mute}`, 1),
    /healthy.*All nodes have their old packages.$/,
  )
  await assertVersion(VERSION)
  await laptop(`essaim swarm upgrade --detach --package ${mute}`)
  const victim = await eventually(
    'a node to install',
    async () => {
      const found = await onEach(
        'sleep 0.2; ls /var/lib/essaim-packages/*/installing /var/lib/essaim-packages/*/waiting 2>/dev/null || true',
      )
      return nodes[found.findIndex(Boolean)]
    },
    TIMEOUT_MS,
  )
  await victim.cutPower()
  assert.match(
    await laptop('essaim swarm upgrade', 1),
    /the installation was interrupted.*All nodes have their old packages.$/,
  )
  await assertVersion(VERSION)
})

test('a trial holds the feature level, so that all managers can return', async () => {
  next = release.buildNext()
  await until('essaim service ls --format {{.Replicas}}', /^3\/3\n1\/1\n2\/2\n$/)
  await laptop(`essaim swarm upgrade --trial --package ${next}`)
  await assertVersion(NEXT_VERSION)
  assert.match(await laptop('essaim status || true'), /is on trial/)
  await laptop('echo kept | essaim config create during-trial -')
  assert.match(await laptop('essaim node reboot --all', 1), /is on trial/)
  await laptop('essaim swarm upgrade --undo')
  await assertVersion(VERSION)
  assert.equal(await laptop('essaim config ls --format {{.Name}}'), 'during-trial')
})

test('the cluster upgrades from its repository without the laptop, and loses no request', async () => {
  assert.match(await laptop('essaim swarm upgrade'), /All nodes have version .* already/)
  release.publish(next)
  await keepingContainers(() =>
    underLoad(nodes, async () => {
      await laptop('essaim swarm upgrade --detach')
      for (const machine of nodes)
        await machine.run(
          'until dpkg-query --show essaim | grep -q 99 && [ ! -e /etc/systemd/system/essaim-upgrade.service ]; do sleep 2; done',
        )
    }),
  )
  await assertVersion(NEXT_VERSION)
  assert.match(
    (await onEach('grep raise-feature-level /var/lib/essaim/manager.log || true')).join(),
    /raise-feature-level/,
  )
  assert.match(await laptop('essaim swarm upgrade --undo', 1), /is complete/)
  assert.match(await laptop(`essaim swarm upgrade --package ${release.current}`, 1), /is older than the installed/)
  await laptop('essaim swarm upgrade --undo')
})

test('a worker is added with a package file, and can also join with a token from its input', async () => {
  changePackage(next, join(all.directory, 'older.deb'), { version: '98.5.0', script: 'true', compression: 'none' })
  assert.match(
    await laptop('essaim node add --package older.deb root@192.0.2.14'),
    /from older.deb[^]*is the worker m4/,
  )
  nodes.push(m4)
  await laptop(`ssh root@192.0.2.14 essaim swarm leave; essaim node rm --force m4
    essaim swarm join-token --quiet worker | ssh root@192.0.2.14 essaim swarm join --token - 192.0.2.11:2377`)
  await until('essaim service ls --format {{.Replicas}}', /^4\/4\n1\/1\n2\/2\n$/)
})

test('a worker whose new daemon keeps crashing during a trial rolls back by itself', async () => {
  await laptop('essaim swarm upgrade --trial --timeout 90s')
  await m4.run("sed -i '1a exit 1' /usr/lib/essaim/bin/essaimd; systemctl kill --kill-who main --signal KILL essaimd")
  await until('essaim status', /The upgrade has failed.*on m4, the new essaimd keeps failing/)
  await until("essaim swarm upgrade --undo; essaim node ls --format '{{.Status}}'", /(Ready\n){4}$/)
  assert.equal(await m4.run('dpkg-query --show essaim'), 'essaim\t98.5.0')
})

test('a trial that is finished keeps the new version, and leaves nothing behind', async () => {
  await laptop('essaim swarm upgrade --trial')
  assert.match(await laptop('essaim swarm upgrade --finish'), /is complete.$/)
  await assertVersion(NEXT_VERSION)
  await until('ssh root@192.0.2.14 "ls /var/lib/essaim-packages; systemctl is-active essaim-upgrade"', /^inactive\n$/)
})

test('a reboot names the services that it interrupts, and asks first', async () => {
  const mount = 'source=ledger,target=/data,volume-driver=replicated'
  await laptop(`essaim service create --quiet --name ledger --mount ${mount} web:1 /busybox sh -c '${KEEPER}'`)
  await until("essaim volume ls --all-nodes --filter name=ledger --format '{{.Name}}:{{.Status}}'", /^ledger:\n$/)
  assert.match(await laptop('essaim node reboot --all --if-needed'), /No node needs a reboot/)
  const output = await laptop('essaim node reboot --all', 1)
  assert.deepEqual(output.match(/service \w+ is .*/g)?.sort(), [
    'service db is down until the node is back: its data is there',
    'service ledger is down until the node is back, or a replica of its data takes over',
  ])
  assert.match(output, /No node was rebooted/)
})

test('the machines reboot one at a time, a service with two replicas loses no request, and volumes lose no write', async () => {
  const boots = nodes.map((machine) => machine.boots)
  const node = await laptop('essaim service ps --filter desired-state=running --format {{.Node}} db')
  for (const machine of [m2, m3, m4]) await machine.run('touch /run/reboot-required')
  // A machine that is off responds to nobody, so the requests enter at one that stays.
  await withoutOutage(async () => {
    await underLoad([m1], async () =>
      assert.match(await laptop('essaim node reboot --all --if-needed --force'), /0 of 3 nodes done; m4 /),
    )
    await underLoad([m2, m3, m4], () => laptop('essaim node reboot --force m1'))
  })
  assert.deepEqual(
    nodes.map((machine, at) => machine.boots - boots[at]!),
    [1, 1, 1, 1],
  )
  assert.equal(await laptop('essaim service ps --filter desired-state=running --format {{.Node}} db'), node)
  assert.equal(await laptop('essaim exec db.1 /busybox tail -n 2 /data/log'), 'stopped\nstarted')
  assert.match(await laptop('essaim exec ledger.1 /busybox cat /data/log'), /^(started\nstopped\n)+started$/)
  assert.equal(await laptop('essaim service ls --format {{.Replicas}}'), '4/4\n1/1\n1/1\n2/2')
})

test("a reboot leaves the user's drain as it is, and no other node drained", async () => {
  const node = await laptop('essaim service ps --filter desired-state=running --format {{.Node}} db')
  const drained = node === 'm3' ? 'm2' : 'm3'
  await laptop(`essaim node drain ${drained}; essaim node reboot ${drained}`)
  const states = await laptop("essaim node ls --format '{{.Hostname}} {{.Status}} {{.Availability}}'")
  assert.equal(states, nodes.map(({ name }) => `${name} Ready ${name === drained ? 'Drain' : 'Active'}`).join('\n'))
})
