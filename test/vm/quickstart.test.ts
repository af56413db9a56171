/**
 * Nodes as containers on a kernel like Docker Desktop's: cgroup version 2, and nftables without `fib` and `numgen`.
 * `npm run test:laptop` must have saved the image.
 */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { existsSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { DOCKER, eventually } from '../kit/cluster.ts'
import { Laptop, SAVED_IMAGE } from '../laptop/laptop.ts'

const NODES = '$(docker ps --quiet)'
const RECOVERY_TIMEOUT_MS = 300_000

function removeModules(...names: readonly string[]): void {
  for (const name of names) rmSync(execFileSync('modinfo', ['--filename', name], { encoding: 'utf8' }).trim())
}

test('nodes in containers limit memory, balance a port, and survive a night of sleep', async (t) => {
  assert.ok(existsSync('/sys/fs/cgroup/cgroup.controllers'))
  removeModules('nft_fib_ipv4', 'nft_fib_ipv6', 'nft_numgen')
  const laptop = new Laptop()
  t.after(() => laptop.stopDocker())
  await laptop.startDocker()
  execFileSync(DOCKER, ['load', '--input', SAVED_IMAGE])
  const docker = join(laptop.commands, 'docker')
  rmSync(docker)
  writeFileSync(docker, `#!/bin/sh\n[ "$1" = build ] || exec ${DOCKER} "$@"\n`, { mode: 0o755 })

  assert.match(await laptop.succeed('deploy/quickstart.sh bare'), /^The nodes lack nftables with fib/m)
  const onNode = (node: string, script: string): Promise<string> =>
    laptop.succeed(`deploy/quickstart.sh shell ${node}`, script)
  const limited = 'docker run --rm --memory 32m essaim/demo:1 cat /sys/fs/cgroup/memory.max'
  assert.equal(await onNode('node1', limited), '33554432\n')

  const invitation = await onNode('node1', 'docker swarm init')
  const [joinCommand] = /swarm join --token .*/.exec(invitation) ?? assert.fail(invitation)
  await onNode('node2', `docker ${joinCommand}`)
  const options = "--quiet --replicas 2 --publish 8081:80 --env 'NODE={{.Node.Hostname}}'"
  await onNode('node1', `docker service create --name web ${options} essaim/demo:1`)
  const bothRespond = async (): Promise<boolean> => {
    const { stdout } = await laptop.run("curl -s 'http://localhost:8081/?[1-16]'")
    return stdout.includes('node1') && stdout.includes('node2')
  }
  await eventually('both tasks', bothRespond, RECOVERY_TIMEOUT_MS)
  await laptop.succeed('docker images; docker stats --no-stream')

  await laptop.succeed(`docker pause ${NODES}`)
  execFileSync('date', ['--set', '+9 hours'])
  await laptop.succeed(`docker unpause ${NODES}`)
  await onNode('node1', 'docker service scale web=3')
  await eventually('both nodes', bothRespond, RECOVERY_TIMEOUT_MS)
})
