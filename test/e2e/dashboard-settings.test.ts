/** Uses each tab of the dashboard's page Settings in Chromium, and checks the effect with the command line. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import type { Page } from 'playwright-core'
import { inTask, shell } from '../kit/backup-cluster.ts'
import { findViolations, LocalDashboard, TestBrowser } from '../kit/browser.ts'
import { TestCluster, type TestHost } from '../kit/cluster.ts'

let cluster: TestCluster
let m1: TestHost
let dashboard: LocalDashboard
let browser: TestBrowser
let page: Page

const show = (query: string) => page.goto(`${dashboard.origin}/#/settings?${query}`)
const findRow = (text: string) => page.getByRole('row').filter({ hasText: text })

/** Fills the open dialog by the labels of its fields, and confirms it. */
async function submit(confirm: string, fields: Readonly<Record<string, string>> = {}): Promise<void> {
  const dialog = page.getByRole('dialog')
  for (const [label, value] of Object.entries(fields)) {
    const field = dialog.getByLabel(new RegExp(`^${label}`))
    await (['Type', 'Role', 'Problems'].includes(label) ? field.selectOption(value) : field.fill(value))
  }
  await checkPage()
  await dialog.getByRole('button', { name: confirm, exact: true }).click()
}

async function checkPage(): Promise<void> {
  assert.deepEqual([...(await findViolations(page)), ...browser.faults.splice(0)], [])
}

before(async () => {
  cluster = await TestCluster.start({ name: 'e2set', prefix: '198.18.192', hosts: ['m1'] })
  m1 = cluster.host('m1')
  await cluster.formSwarm(['m1'])
  await cluster.importDemoImage('app:1')
  await shell(
    m1,
    'essaim api enable',
    'docker network create --driver overlay inner',
    'for name in used spare; do echo hunter2 | docker secret create $name -; done',
    'docker service create -dq --name web --replicas 0 --secret used --network inner app:1',
  )
  dashboard = await LocalDashboard.start(['-H', `unix://${m1.socket}`])
  browser = await TestBrowser.start()
  page = await browser.open(await dashboard.link(), { reducedMotion: 'reduce' })
})
after(async () => {
  await browser[Symbol.asyncDispose]()
  dashboard[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

test('the settings page adds a user, changes its role and removes it', async () => {
  await show('action=add')
  await submit('Add', { Name: 'ada' })
  await findRow('ada').getByRole('button', { name: 'Change' }).click()
  await submit('Save', { Role: 'deployer', Stacks: 'shop, blog' })
  await findRow('deployer').waitFor()
  await checkPage()
  assert.match(await shell(m1, 'essaim user ls'), /ada +deployer +(shop,blog|blog,shop)/)
  await findRow('ada').getByRole('button', { name: 'Remove' }).click()
  await submit('Remove')
  await page.getByText('No users yet').waitFor()
})

test('the settings page adds an alert target, and says why its test fails', async () => {
  await show('tab=alerts&action=add')
  await submit('Add', { Type: 'slack', URL: 'http://127.0.0.1:1/sesame' })
  await findRow('slack').getByRole('button', { name: 'Test' }).click()
  await submit('Send')
  await page.getByRole('dialog').getByText('connection refused').waitFor()
  await page.getByRole('button', { name: 'Cancel' }).click()
  await findRow('connection refused').waitFor()
  await checkPage()
  assert.doesNotMatch(await page.content(), /sesame/)
})

test('the settings page limits a new alert target, and changes what it gets', async () => {
  await show('tab=alerts&action=add')
  await submit('Add', { Type: 'ntfy', URL: 'http://127.0.0.1:1/pager', Stacks: 'shop, blog', Problems: 'critical' })
  await findRow('critical problems of blog, shop').getByRole('button', { name: 'Change' }).click()
  await page.getByLabel('Send each completed release').check()
  await submit('Save', { Stacks: 'shop' })
  await findRow('critical problems and releases of shop').waitFor()
  await checkPage()
  assert.match(await shell(m1, 'essaim alert ls'), /^ntfy .* critical problems and releases of shop/m)
})

test('the settings page turns on backups, and shows the recovery key', async () => {
  await show('tab=backups&action=enable')
  await submit('Save', { Target: join(m1.host.stateDir, 'backups') })
  await page.getByText('Store this recovery key').waitFor()
  await page.getByText(await shell(m1, 'essaim backup key')).waitFor()
  await page.getByText('Last backup').waitFor()
  await checkPage()
})

test('the settings page shows the join command only on request', async () => {
  await show('tab=nodes')
  const button = page.getByRole('button', { name: 'for a worker' })
  await button.waitFor()
  assert.doesNotMatch(await page.content(), /SWMTKN/)
  await button.click()
  await page.getByText(`${await m1.docker('swarm', 'join-token', '--quiet', 'worker')} ${m1.address}:2377`).waitFor()
  await checkPage()
})

test('the settings page names the services of each network, image and secret, and removes an unused secret', async () => {
  for (const [tab, name] of Object.entries({ networks: 'inner', images: 'app:1', secrets: 'used' })) {
    await show(`tab=${tab}`)
    await findRow(name).getByRole('link', { name: 'web' }).waitFor()
    await checkPage()
  }
  await findRow('spare').getByRole('button', { name: 'Remove' }).click()
  await submit('Remove')
  await findRow('spare').waitFor({ state: 'detached' })
  assert.equal(await m1.docker('secret', 'ls', '--format', '{{.Name}}'), 'used')
})

test('the settings page creates a secret from a text and a config from a file, byte for byte', async () => {
  await show('tab=secrets')
  await page.getByRole('button', { name: 'Create a secret' }).click()
  await submit('Create', { Name: 'token', Content: 'pä$$w0rd #1\nline' })
  await findRow('token').waitFor()
  await page.getByRole('button', { name: 'Create a config' }).click()
  const buffer = Buffer.from([0, 255, 13, 10, 128])
  await page.getByLabel('Or a file').setInputFiles({ name: 'site.bin', mimeType: 'text/plain', buffer })
  await page.getByText('essaim config create NAME site.bin').waitFor()
  await submit('Create', { Name: 'site' })
  await findRow('site').waitFor()
  assert.equal(
    await m1.docker('config', 'inspect', '-f', '{{json .Spec.Data}}', 'site'),
    `"${buffer.toString('base64')}"`,
  )
  await shell(m1, 'docker service create -dq --name reader --secret token --stop-grace-period 0s app:1')
  assert.equal(await inTask(m1, 'reader', 'cat /run/secrets/token'), 'pä$$w0rd #1\nline')
})

test("a refusal is shown without the prefix that Docker's clients expect", async () => {
  await show('tab=secrets&action=create-secret')
  await submit('Create', { Name: 'no spaces', Content: 'x' })
  const refusal = await page.getByRole('dialog').getByRole('alert').innerText()
  assert.match(refusal, /name/i)
  assert.doesNotMatch(refusal, /rpc error|InvalidArgument/i)
  await page.getByRole('button', { name: 'Cancel' }).click()
})

test('the settings page creates a network, and removes it unless a service uses it', async () => {
  await show('tab=networks')
  await page.getByRole('button', { name: 'Create a network' }).click()
  await page.getByLabel('Internal').check()
  await page.getByLabel('Encrypt').check()
  await page.getByText('essaim network create --driver overlay --opt encrypted --internal NAME').waitFor()
  await submit('Create', { Name: 'back', Subnet: '10.77.0.0/24' })
  await findRow('10.77.0.0/24').getByText('overlay, internal, encrypted').waitFor()
  assert.equal(await findRow('inner').getByRole('button').count(), 0)
  await findRow('back').getByRole('button', { name: 'Remove' }).click()
  await page.getByText('essaim network rm back').waitFor()
  await submit('Remove')
  await findRow('back').waitFor({ state: 'detached' })
  assert.doesNotMatch(await m1.docker('network', 'ls'), /back/)
})
