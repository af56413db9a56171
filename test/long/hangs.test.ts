/** Stops the manager process and essaimd on a machine with systemd, which is how a hang looks from outside. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import type { ProcessIdentity } from '../../src/shared/base/process-identity.ts'
import { PRODUCT, eventually } from '../kit/cluster.ts'
import { SystemdMachines, TIMEOUT_MS, type SystemdMachine } from '../kit/systemd-machine.ts'
import { TestRelease } from '../kit/test-release.ts'

const findManager = async (): Promise<number> =>
  (JSON.parse(await m1.run('cat /run/essaim/manager.pid')) as ProcessIdentity).pid
const showUnit = (property: string): Promise<string> => m1.run(`systemctl show --value --property ${property} essaimd`)
/** The command ends with 1 if there are problems. */
const readStatus = (): Promise<string> => m1.run('essaim status 2>&1 || true')

let all: SystemdMachines
let m1: SystemdMachine

before(async () => {
  all = await SystemdMachines.start('hangs', 1)
  m1 = all.machines[0] ?? assert.fail()
  const { current } = new TestRelease(all.directory)
  await all.run(`${PRODUCT}/bin/essaim swarm init --ssh root@${m1.address} --package ${current}`)
})
after(() => all[Symbol.asyncDispose]())

test('status names a manager process that hangs, and essaimd replaces it', async () => {
  const hung = await findManager()
  await m1.run(`kill -STOP ${hung}`)
  assert.match(await readStatus(), /Manager m1 does not work; containers keep running: its process does not respond/)

  await eventually('another manager process', async () => (await findManager()) !== hung, TIMEOUT_MS)
  await eventually('the manager to serve', () => m1.run('essaim node ls'))
})

test('systemd restarts an essaimd that hangs, but none that works, and status reports it', async () => {
  assert.equal(await showUnit('WatchdogUSec'), '5min')
  await m1.run(`
    mkdir -p /etc/systemd/system/essaimd.service.d
    printf '[Service]\\nWatchdogSec=20\\n' > /etc/systemd/system/essaimd.service.d/watchdog.conf
    systemctl daemon-reload
    systemctl restart essaimd`)
  await eventually('the manager to serve', () => m1.run('essaim node ls'))
  const daemon = await showUnit('MainPID')
  const manager = await findManager()
  const readUs = async (property: string): Promise<number> => Number(await showUnit(`${property}TimestampMonotonic`))
  const isFedBeyondTimeout = async (): Promise<boolean> =>
    (await readUs('Watchdog')) - (await readUs('ActiveEnter')) > 25e6
  await eventually('essaimd to outlive the timeout', isFedBeyondTimeout, TIMEOUT_MS)
  assert.equal(await showUnit('MainPID'), daemon)

  await m1.run(`kill -STOP ${daemon}`)
  await eventually('another essaimd', async () => ![daemon, '0'].includes(await showUnit('MainPID')), TIMEOUT_MS)
  const report = /the essaimd process on m1: it has hung, and systemd has restarted it/
  await eventually('the report', async () => {
    const text = await readStatus()
    return report.test(text) || assert.fail(text)
  })
  assert.equal(await findManager(), manager)
})
