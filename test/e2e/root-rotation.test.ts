/**
 * Rotates the root CA of a running cluster with docker's client. All nodes stay members, even if they are offline or
 * the leader is killed.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'
import { killManager, leaderAmong } from '../kit/manager-state.ts'

const HOSTS = ['m1', 'm2', 'm3', 'w1', 'w2'] as const

/** Returns the TLS status of `docker node ls`, by hostname. */
async function tlsStatus(host: TestHost): Promise<Readonly<Record<string, string>>> {
  const lines = (await host.docker('node', 'ls', '--format', '{{.Hostname}}={{.TLSStatus}}')).split('\n')
  return Object.fromEntries(lines.map((line) => line.split('=') as [string, string]))
}

const inProgress = (host: TestHost): Promise<string> =>
  host.docker('info', '--format', '{{.Swarm.Cluster.RootRotationInProgress}}')
const tokenOf = (host: TestHost): Promise<string> => host.docker('swarm', 'join-token', '-q', 'worker')

test(
  'swarm ca --rotate: every node gets a certificate of the new root while the cluster serves',
  { timeout: 600_000 },
  async () => {
    await using cluster = await TestCluster.start({ name: 'e2erot', hosts: HOSTS, prefix: '198.18.71' })
    const [m1, m2, m3, w1, w2] = cluster.hosts as [TestHost, TestHost, TestHost, TestHost, TestHost]
    const managers = [m1, m2, m3]
    await cluster.formSwarm(managers.map(({ name }) => name))
    const firstRoot = await m1.docker('swarm', 'ca')
    const firstToken = await tokenOf(m1)
    assert.match(firstRoot, /^-----BEGIN CERTIFICATE-----/)

    // One worker is offline when the rotation begins.
    await w2.killDaemon('SIGKILL')
    await eventually(
      'w2 to be down',
      async () => (await m1.docker('node', 'ls', '--filter', 'name=w2', '--format', '{{.Status}}')) === 'Down',
    )
    await m1.docker('swarm', 'ca', '--rotate', '--detach')
    await eventually('the rotation to begin', async () => (await inProgress(m2)) === 'true')
    await eventually('all that are up to have new certificates', async () => {
      const status = await tlsStatus(m1)
      return HOSTS.every((name) => status[name] === (name === 'w2' ? 'Needs Rotation' : 'Ready')) && status
    })
    assert.equal(await m1.docker('swarm', 'ca'), firstRoot, 'all trust the old root until the last has come')
    assert.equal(await tokenOf(m1), firstToken)

    // The leader dies during the rotation.
    await killManager(await leaderAmong(managers))
    await w2.startDaemon()
    await eventually('the rotation to end', async () => (await inProgress(m2)) === 'false')

    const secondRoot = await m2.docker('swarm', 'ca')
    assert.notEqual(secondRoot, firstRoot)
    const secondToken = await tokenOf(m2)
    assert.notEqual(secondToken.split('-')[2], firstToken.split('-')[2], 'the token names the new root')
    const ready = await eventually('all nodes to trust the new root', async () => {
      const status = await tlsStatus(m2)
      return HOSTS.every((name) => status[name] === 'Ready') && status
    })
    assert.equal(Object.keys(ready).length, HOSTS.length)

    // Old tokens are refused. A node that has left joins again with a new token.
    await w1.docker('swarm', 'leave')
    const refused = await w1.tryDocker('swarm', 'join', '--token', firstToken, `${m2.address}:2377`)
    assert.match(refused.stderr, /remote CA does not match fingerprint/)
    await cluster.join(w1, m2, secondToken)
    await eventually('the node that left to be seen down', async () =>
      (await m2.docker('node', 'ls', '--filter', 'name=w1', '--format', '{{.Status}}')).includes('Down'),
    )
    const [old] = (await m2.docker('node', 'ls', '--filter', 'name=w1', '--format', '{{.ID}} {{.Status}}'))
      .split('\n')
      .filter((line) => line.endsWith('Down'))
    await m2.docker('node', 'rm', old?.split(' ')[0] ?? '')

    // The next rotation does not wait for a node that was removed while it was offline.
    await w2.killDaemon('SIGKILL')
    await m2.docker('node', 'rm', '--force', 'w2')

    // Without --detach, docker's client shows the progress.
    const shown = await m2.docker('swarm', 'ca', '--rotate', '--cert-expiry', '720h')
    assert.ok(new Set(shown.match(/sha256:[0-9a-f]{64}/g)).size === 2, 'it has waited from the one root to the other')
    assert.deepEqual(new Set(Object.values(await tlsStatus(m2))), new Set(['Ready']))
    const thirdRoot = shown.slice(shown.indexOf('-----BEGIN'))
    assert.notEqual(thirdRoot, secondRoot)
    assert.equal(await m1.docker('swarm', 'ca'), thirdRoot)
    const leaf = await w1.host.run([
      'openssl',
      'x509',
      '-noout',
      '-enddate',
      '-checkend',
      String(29 * 86_400),
      '-in',
      `${w1.dataRoot}/swarm/certificates/swarm-node.crt`,
    ])
    assert.match(leaf, /Certificate will not expire/)
    const soon = await w1.host.run([
      'sh',
      '-c',
      `openssl x509 -noout -checkend ${String(31 * 86_400)} -in ${w1.dataRoot}/swarm/certificates/swarm-node.crt || true`,
    ])
    assert.match(soon, /Certificate will expire/, 'the certificate of the rotation has the life that was asked for')

    // The removed node trusts no manager. docs/guides/troubleshooting.md says how it comes back.
    await w2.startDaemon()
    await eventually('w2 to refuse the managers', async () =>
      (await w2.docker('info', '--format', '{{.Swarm.Error}}')).includes("not issued by this swarm's CA"),
    )
    await w2.docker('swarm', 'leave', '--force')
    await cluster.join(w2, m2, await tokenOf(m2))
    await eventually('w2 to be a member again', async () => (await tlsStatus(m2))['w2'] === 'Ready')
  },
)
