/** Installs and upgrades machines with systemd from an unbuilt checkout, on a laptop without dpkg and GNU tools. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { createRoot } from '../../src/manager/ca/authority.ts'
import { identityOfPem } from '../../src/manager/ca/index.ts'
import { systemRandom } from '../../src/shared/base/ids.ts'
import { eventually } from '../kit/cluster.ts'
import { createFreshCheckout, type FreshCheckout } from '../kit/fresh-checkout.ts'
import { issueFor } from '../kit/node-certificates.ts'
import { SystemdMachines, TIMEOUT_MS } from '../kit/systemd-machine.ts'

const DAY_MS = 24 * 3_600_000

let all: SystemdMachines
let checkout: FreshCheckout

const laptop = (line: string): Promise<string> => all.run(`PATH=$PWD/bin:${checkout.commands}; ${line}`)

/** Adds a commit with the date of that year, and returns its short id. */
const commit = (year: number): Promise<string> =>
  all.run(`cd '${checkout.root}'; export GIT_COMMITTER_DATE=${year}-01-01T00:00:00Z
    git -c user.name=Test -c user.email=test@example.org commit --quiet --allow-empty --message ${year}
    git rev-parse --short HEAD`)

before(async () => {
  all = await SystemdMachines.start('laptop', 2)
  checkout = createFreshCheckout(all.directory)
  await all.run(`ln -s "$(command -v git)" bin/; git init --quiet '${checkout.root}'`)
  await commit(2021)
})
after(() => all[Symbol.asyncDispose]())

test('swarm init --ssh builds the package, and node add takes it from the manager', async () => {
  assert.match(await laptop('essaim swarm init --ssh root@192.0.2.11'), /Building the package[^]*is the first manager/)
  assert.match(await laptop('essaim node add root@192.0.2.12'), /from a manager[^]*is the worker m2/)
})

test('node add brings a worker back whose certificate has expired, with its id', async () => {
  const worker = all.machines[1]!
  const files = '/var/lib/essaim/swarm/certificates/swarm-node'
  const identity = identityOfPem(await worker.run(`cat ${files}.crt`))
  // Only the dates matter, because the worker no longer shows this certificate to anybody.
  const root = await createRoot({ random: systemRandom }, Date.now())
  const life = { fromMs: Date.now() - 9 * DAY_MS, toMs: Date.now() - DAY_MS }
  const { certificate } = await issueFor(root, identity, life, await worker.run(`cat ${files}.key`))
  await worker.run(`systemctl stop essaimd; echo '${certificate}' >${files}.crt`)
  assert.match(await laptop('essaim node add root@192.0.2.12'), /is the worker m2/)
  await eventually(
    'the worker to be ready',
    async () =>
      (await laptop('essaim node inspect --format "{{.ID}} {{.Status.State}}" m2')) === `${identity.nodeId} ready`,
  )
  assert.equal(await worker.run('essaim info --format {{.Swarm.LocalNodeState}}'), 'active')
})

test('swarm upgrade refuses a checkout that is older than the cluster', async () => {
  await commit(2020)
  await assert.rejects(laptop('essaim swarm upgrade'), /newer than this checkout/)
})

test('swarm upgrade installs a new commit of the same version on all nodes', async () => {
  const id = await commit(2022)
  await laptop('essaim swarm upgrade')
  for (const machine of all.machines)
    assert.equal(await machine.run('essaim version --format {{.Server.GitCommit}}'), id)
})

test('the client rebuilds itself once after git pull', async () => {
  const id = await commit(2023)
  await all.run(`cd '${checkout.root}'; git branch next; git update-ref HEAD ${id}~; git pull --quiet . next`)
  assert.match(await laptop('essaim --version'), /built dist/)
  assert.doesNotMatch(await laptop('essaim --version'), /built dist/)
})

test('systemd starts essaimd again after many failed starts', async () => {
  const worker = all.machines[1]!
  const show = (property: string) => worker.run(`systemctl show --value --property ${property} essaimd`)
  // The failure must be immediate, or systemd's default limit of five starts in 10 s would not be reached.
  await worker.run(`mkdir /run/systemd/system/essaimd.service.d; cd /run/systemd/system/essaimd.service.d
    printf '[Service]\\nRestartSec=0.2\\nExecStartPre=test ! -e /run/fault\\n' >fault.conf
    touch /run/fault; systemctl daemon-reload; systemctl restart --no-block essaimd`)
  await eventually('ten failed starts', async () => Number(await show('NRestarts')) >= 10, TIMEOUT_MS)
  await worker.run('rm /run/fault')
  await eventually('essaimd to run', async () => (await show('ActiveState')) === 'active', TIMEOUT_MS)
})
