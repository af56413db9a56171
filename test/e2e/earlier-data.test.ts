/** Managers of this build start with the data of each earlier release, and find all objects. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdirSync, readdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { FIXTURE_HOST } from '../fixtures/releases/contents.ts'
import { ROOT, TestCluster, eventually } from '../kit/cluster.ts'
import { essaim } from '../kit/volumes.ts'

const FIXTURES = join(ROOT, 'test/fixtures/releases')

/** Commands with their expected output. */
const CONTENTS: readonly (readonly [readonly string[], string])[] = [
  [
    ['service', 'ls', '--format', '{{.Name}} {{.Mode}} {{.Replicas}} {{.Image}} {{.Ports}}'],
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

const releases = readdirSync(FIXTURES).flatMap((name) => /^(.+)\.tar\.gz$/.exec(name)?.[1] ?? [])
assert.ok(releases.length > 0)

for (const release of releases) {
  test(`this build takes over the state of a manager of ${release}`, async () => {
    await using cluster = await TestCluster.start({ name: 'e2rel', ...FIXTURE_HOST, hosts: ['m1'] })
    const m1 = cluster.host('m1')
    await m1.killDaemon('SIGTERM')
    rmSync(m1.dataRoot, { recursive: true })
    mkdirSync(m1.dataRoot)
    execFileSync('tar', ['-C', m1.dataRoot, '-xzf', join(FIXTURES, `${release}.tar.gz`)])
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
  })
}
