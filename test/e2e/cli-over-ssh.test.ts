/** The client with a real ssh and sshd. */
// Needs: sshd ssh-keygen
import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { TestCluster, type TestHost } from '../kit/cluster.ts'
import { Laptop } from '../kit/docker-hosts.ts'

const PROJECT = `
services:
  web: { image: 'demo:1', command: [sleep, infinity], init: true, depends_on: [db] }
  db: { image: 'demo:1', command: [sleep, infinity], init: true }`

let cluster: TestCluster
let m1: TestHost
let laptop: Laptop
let essaim: string

before(async () => {
  cluster = await TestCluster.start({ name: 'e2ssh', prefix: '198.18.243', hosts: ['m1'] })
  m1 = cluster.host('m1')
  laptop = new Laptop(cluster)
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('demo:1'), laptop.allowSsh([m1.host])])
  essaim = `essaim --host ssh://root@${m1.address}${m1.socket}`
})
after(() => cluster[Symbol.asyncDispose]())

const countLogins = (): number =>
  readFileSync(join(m1.host.stateDir, 'sshd.log'), 'utf8').split('Accepted publickey').length - 1

// `ufw limit` refuses the sixth connection in 30 s.
test('a deployment over ssh stays below the limit of ufw, and a listing logs in once', async () => {
  const file = join(m1.host.stateDir, 'compose.yaml')
  writeFileSync(file, PROJECT)
  await laptop.succeed(`${essaim} compose --project-name shop --file ${file} up --detach`)
  const logins = countLogins()
  assert.ok(logins < 6, `${logins} logins`)
  assert.match(await laptop.succeed(`${essaim} ps`), /shop_web/)
  assert.equal(countLogins(), logins + 1)
})

test('a command ends although it has not read a response', async () => {
  // It has asked to wait for the container, but the start fails.
  assert.equal((await laptop.run(`${essaim} run --rm demo:1 /missing`)).status, 127)
})

// Source: DISABLE_USER_OPTS in cloud-init's cloudinit/ssh_util.py. Older versions exit with 0.
for (const status of [142, 0])
  test(`a cloud image that refuses root with the status ${status} is quoted`, async () => {
    const advice = String.raw`Please login as the user \"ubuntu\" rather than the user \"root\".`
    laptop.restrictKey(`no-port-forwarding,command="echo '${advice}';echo;sleep 1;exit ${status}"`)
    for (const line of [`essaim swarm init --ssh root@${m1.address}`, `${essaim} ps`]) {
      const result = await laptop.run(line)
      assert.equal(result.status, 1)
      assert.match(result.stderr, /says: Please login as the user "ubuntu"/)
    }
  })
