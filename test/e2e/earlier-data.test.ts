/** This build opens the data root and the backups of each released version. See test/fixtures/releases/make.ts. */
// Needs: restic rclone
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { existsSync, mkdirSync, readdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import type { VolumeHistoryEntry } from '../../src/shared/api-types/volume-history.ts'
import { FIXTURE_HOST, TAR_FLAGS } from '../fixtures/releases/contents.ts'
import { ROOT, TestCluster, eventually, type TestHost } from '../kit/cluster.ts'
import { Shell } from '../kit/shell.ts'
import { essaim } from '../kit/volumes.ts'

const FIXTURES = join(ROOT, 'test/fixtures/releases')

/** Commands with their expected output. */
const CONTENTS: readonly (readonly [readonly string[], string])[] = [
  [
    [
      'service',
      'ls',
      '--filter=name=everywhere',
      '--filter=name=web',
      '--format',
      '{{.Name}} {{.Mode}} {{.Replicas}} {{.Image}} {{.Ports}}',
    ],
    'everywhere global 0/0 agent:1 \nweb replicated 0/3 web:1 *:8080->80/tcp',
  ],
  [
    [
      'service',
      'inspect',
      '--format',
      '{{.Spec.TaskTemplate.ContainerSpec.Env}} {{range .Spec.TaskTemplate.ContainerSpec.Secrets}}{{.SecretName}}{{end}} {{range .Spec.TaskTemplate.ContainerSpec.Configs}}{{.ConfigName}}{{end}}',
      'web',
    ],
    '[A=1 B=2] password site',
  ],
  [['service', 'inspect', '--format', '{{.PreviousSpec.TaskTemplate.ContainerSpec.Env}}', 'web'], '[A=1]'],
  [['config', 'inspect', '--format', '{{.Spec.Labels}} {{json .Spec.Data}}', 'site'], 'map[kind:plain] "Y29udGVudA=="'],
  [['secret', 'inspect', '--format', '{{.Spec.Labels}}', 'password'], 'map[kind:hidden]'],
  [['network', 'inspect', '--format', '{{.Driver}} {{(index .IPAM.Config 0).Subnet}}', 'back'], 'overlay 10.9.0.0/24'],
  [['node', 'inspect', '--format', '{{.Spec.Labels}} {{.Description.Hostname}}', 'w1'], 'map[rack:7 round:29] w1'],
]

/** From 0.3.0, a fixture also has containers, a stack and backups. */
const hasBackups = (release: string): boolean => existsSync(join(FIXTURES, release, 'backups.tar.gz'))

function unpack(release: string, name: string, directory: string): void {
  execFileSync('tar', [...TAR_FLAGS, '-xf', join(FIXTURES, release, name), '-C', directory])
}

/** Waits until the stack's task shows its image, its variable and its data. */
async function untilShop(shell: Shell, expected: string): Promise<void> {
  const read = `/busybox sh -c 'echo $(/busybox cat /version) $PASSWORD $(/busybox cat /data/rows)'`
  await eventually(`the task of shop to show "${expected}"`, async () => {
    assert.equal(await shell.run(`docker exec $(docker ps --quiet --filter name=shop_db) ${read}`), expected)
    return true
  })
}

async function checkNode(host: TestHost): Promise<void> {
  using shell = new Shell(host)
  assert.equal(await shell.run('docker logs plain'), 'plain\nlayer\nvolume')
  assert.equal(await shell.run('docker start --attach plain'), 'plain\nlayer\nlayer\nvolume\nvolume')
  await untilShop(shell, 'two hunter2 late')
  assert.match(await shell.run('essaim stack history shop 3'), /exit/)
  // The fixture is older than the day that the command shows by default.
  assert.match(await shell.run('essaim history --since 0 shop_db'), /was created/)
  const { Entries } = (await host.api('GET', '/volume-history?volume=shop_data')).body as {
    Entries: readonly VolumeHistoryEntry[]
  }
  const point = Entries.find(({ Kind }) => Kind === 'manual')
  await shell.run(`essaim stack rollback shop 1; essaim volume restore --yes --point ${point!.ID} shop_data`)
  await untilShop(shell, 'one hunter2 early')
}

const releases = readdirSync(FIXTURES).filter((name) => /^\d/.test(name))
assert.ok(releases.some(hasBackups))

for (const release of releases) {
  test(`this build takes over the data root of a manager of ${release}`, async () => {
    await using cluster = await TestCluster.start({ name: 'e2rel', ...FIXTURE_HOST, hosts: ['m1'] })
    const m1 = cluster.host('m1')
    await m1.killDaemon('SIGTERM')
    rmSync(m1.dataRoot, { recursive: true })
    mkdirSync(m1.dataRoot)
    unpack(release, 'data-root.tar.gz', m1.dataRoot)
    await m1.startDaemon()
    await eventually(
      'the manager to lead',
      async () => (await m1.docker('node', 'ls', '--format', '{{.Hostname}} {{.ManagerStatus}}')).includes('m1 Leader'),
      120_000,
    )
    for (const [command, expected] of CONTENTS)
      assert.equal(await m1.docker(...command), expected, command.slice(0, 2).join(' '))
    await m1.docker('service', 'scale', '--detach', 'web=4')
    assert.match(await m1.docker('service', 'ls'), /0\/4/, 'it goes on from there')
    await eventually(
      'the feature level to allow a setting of this build',
      () => essaim(m1, 'swarm', 'update', '--pressure-relief=false').then(() => true),
      120_000,
    )
    if (hasBackups(release)) await checkNode(m1)
  })
}

for (const release of releases.filter(hasBackups)) {
  test(`this build restores a cluster from the backups of ${release}`, async () => {
    await using cluster = await TestCluster.start({ name: 'e2rel', hosts: ['new'] })
    const host = cluster.host('new')
    using shell = new Shell(host)
    unpack(release, 'backups.tar.gz', shell.directory)
    const from = `--from ${shell.directory}/backups --key-file backups.key`
    await shell.run(`essaim backup restore --cluster ${from} --advertise-addr ${host.address}`)
    for (const [command, expected] of CONTENTS.filter(([[kind = '']]) =>
      ['config', 'secret', 'network'].includes(kind),
    ))
      assert.equal(await host.docker(...command), expected)
    await untilShop(shell, 'two hunter2 late')
  })
}
