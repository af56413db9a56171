/** essaimd beside a running dockerd: each has its own bridge, and its rules let the other's containers through. */
import assert from 'node:assert/strict'
import { execFileSync, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import type { ContainerInspect } from '../../../src/shared/api-types/containers.ts'
import { eventually } from '../../kit/cluster.ts'
import { Machine } from '../../kit/daemon-under-test.ts'

const machine = new Machine('b')
const outside = new Machine('o')
const daemon = machine.daemon()
let docker: ChildProcess

async function startDocker(): Promise<void> {
  const directory = join(machine.directory, 'docker')
  const own = [
    '--data-root',
    join(directory, 'data'),
    '--exec-root',
    join(directory, 'exec'),
    '--pidfile',
    `${directory}.pid`,
    '--host',
    `unix://${directory}.sock`,
  ]
  docker = machine.spawn(
    '/usr/sbin/dockerd',
    ...own,
    '--cgroup-parent',
    `/${machine.name}/docker`,
    '--log-level',
    'fatal',
  )
  await eventually(
    'dockerd to respond',
    async () => machine.run('curl', '--silent', '--unix-socket', `${directory}.sock`, 'http://docker/_ping') === 'OK',
  )
}

before(async () => {
  execFileSync('ip', [
    'link',
    'add',
    'wan',
    'netns',
    machine.name,
    'type',
    'veth',
    'peer',
    'name',
    'wan',
    'netns',
    outside.name,
  ])
  for (const [host, address] of [
    [machine, '198.51.100.1/24'],
    [outside, '198.51.100.2/24'],
  ] as const) {
    host.run('ip', 'address', 'add', address, 'dev', 'wan')
    host.run('ip', 'link', 'set', 'wan', 'up')
  }
  outside.spawn('busybox', 'nc', '-ll', '-p', '90', '-e', 'echo', 'outside')
  await startDocker()
  await daemon.start()
  await daemon.importBox(['sh', 'nc', 'echo'])
})
after(async () => {
  const gone = once(docker, 'exit')
  docker.kill()
  await gone
  await machine.remove()
  await outside.remove()
})

test('published ports and outgoing traffic work although dockerd sets a drop policy', async () => {
  assert.match(machine.run('iptables', '-S', 'FORWARD'), /^-P FORWARD DROP$/m)
  const script = 'nc 198.51.100.2 90; exec nc -ll -p 80 -e echo inside'
  const created = await daemon.call('POST', '/containers/create', {
    Image: 'box:1',
    Cmd: ['sh', '-c', script],
    Tty: true,
    HostConfig: { PortBindings: { '80/tcp': [{ HostPort: '8080' }] } },
  })
  const { Id: id } = created.json<{ Id: string }>()
  assert.equal((await daemon.call('POST', `/containers/${id}/start`)).status, 204)
  const { NetworkSettings: settings } = (await daemon.call('GET', `/containers/${id}/json`)).json<ContainerInspect>()
  assert.deepEqual(
    [
      settings.Networks['bridge']?.Gateway,
      machine.run('ip', '-br', '-4', 'address', 'show', 'docker0').split(/\s+/)[2],
    ],
    ['172.18.0.1', '172.17.0.1/16'],
  )

  const untilResponding = (): Promise<true> =>
    eventually(
      'the port to respond',
      async () => outside.run('busybox', 'nc', '-w', '3', '198.51.100.1', '8080') === 'inside',
    )
  await untilResponding()
  assert.equal((await daemon.call('GET', `/containers/${id}/logs?stdout=1`)).text, 'outside\r\n')

  const gone = once(docker, 'exit')
  docker.kill()
  await gone
  await startDocker()
  await untilResponding()
})

test("with --filter-published-ports, a published port is closed until the host's firewall allows it", async () => {
  await daemon.end('SIGTERM')
  await daemon.start({ flags: ['--filter-published-ports'] })
  const probe = (): string => outside.run('sh', '-c', 'busybox nc -w 1 198.51.100.1 8080 2>&1 || true')
  assert.match(probe(), /timed out/)
  machine.run('iptables', '-I', 'FORWARD', '-p', 'tcp', '--dport', '80', '-j', 'ACCEPT')
  await eventually('the port to respond', async () => probe() === 'inside')
  const id = (await daemon.call('GET', '/containers/json')).json<{ Id: string }[]>()[0]?.Id ?? ''
  await daemon.call('POST', `/containers/${id}/restart?t=0`)
  await eventually(
    'an outgoing connection',
    async () => (await daemon.call('GET', `/containers/${id}/logs?stdout=1`)).text === 'outside\r\noutside\r\n',
  )
})
