/**
 * People use the dashboard in Chromium, on a real cluster, as admin, deployer and viewer. They find things by their
 * roles and names, as a screen reader does, and axe checks every view. The leader is lost halfway.
 */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { after, afterEach, before, test } from 'node:test'
import type { Page } from 'playwright-core'
import { backupsOf, inTask } from '../kit/backup-cluster.ts'
import { click, findViolations, LocalDashboard, see, TestBrowser } from '../kit/browser.ts'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'
import { TestUsers } from '../kit/users.ts'
import { runningTask, volumesNamed } from '../kit/volumes.ts'

const ROLES = ['admin', 'deployer', 'viewer'] as const
type Role = (typeof ROLES)[number]
const STACKS = { admin: '', deployer: '--stack shop', viewer: '--stack shop' }

const SHOP = `services:
  web:
    image: shop:1
    environment: { TOKEN: "\${TOKEN}" }
    secrets: [key]
    stop_grace_period: 0s
    deploy:
      replicas: 2
      labels: { "traefik.http.routers.shop.rule": "Host(\`shop.example.org\`)", traefik.http.services.shop.loadbalancer.server.port: "80" }
      update_config: { monitor: 500ms, delay: 1h }
  db:
    image: shop:1
    command: [sh, -c, "echo ready for orders; exec sleep 100000"]
    healthcheck: { disable: true }
    stop_grace_period: 0s
    volumes: ["data:/data"]
    deploy: { placement: { constraints: ["node.hostname != m1"] } }
secrets: { key: { file: ./secrets/key.txt } }
volumes: { data: {} }
`

let cluster: TestCluster
/** The pages talk to this manager. It is never the one that is lost or drained. */
let m2: TestHost
let users: TestUsers
let browser: TestBrowser
const dashboards: LocalDashboard[] = []
/** They fail a test only at its end, because the next tests need what it does. */
const violations: string[] = []
const pages = {} as Record<Role, Page>

before(async () => {
  cluster = await TestCluster.start({ name: 'e2jour', hosts: ['m1', 'm2', 'm3'] })
  m2 = cluster.host('m2')
  users = new TestUsers(cluster, m2)
  const images = [cluster.importDemoImage('shop:1', [m2]), cluster.formSwarm(['m1', 'm2', 'm3'])]
  ;[browser] = await Promise.all([TestBrowser.start(), ...images])
  await users.run(
    'local',
    `essaim api enable\ndocker commit --change 'LABEL version=2' $(docker create shop:1) shop:2\ndocker container prune --force\ndocker tag shop:1 bank:1\ndocker save --output shop.tar shop:1 shop:2\ndocker rmi shop:1 shop:2`,
  )
  await Promise.all(ROLES.map((role) => users.add(role, `--role ${role} ${STACKS[role]}`)))
  await users.run('local', 'essaim stack grant shop --domain shop.example.org')
  await users.run('deployer', 'docker load --input shop.tar')
  await users.run(
    'local',
    'docker service create -d --name bank_vault -l com.docker.stack.namespace=bank --replicas 0 bank:1',
  )
  // So that the database starts on m3.
  await m2.docker('node', 'update', '--availability', 'pause', 'm2')
  for (const role of ROLES) {
    const dashboard = await LocalDashboard.startAs(users, role)
    dashboards.push(dashboard)
    pages[role] = await browser.open(await dashboard.link(), { reducedMotion: 'reduce' })
  }
})
afterEach(() => assert.deepEqual([...browser.faults.splice(0), ...violations.splice(0)], []))
after(async () => {
  await browser[Symbol.asyncDispose]()
  for (const dashboard of dashboards) dashboard[Symbol.dispose]()
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

/** @param view the part of the URL after `#/` */
async function visit(role: Role, view: string): Promise<Page> {
  const page = pages[role]
  await page.goto(`${new URL(page.url()).origin}/#/${view}`)
  // The previous view is gone after the next frame.
  await page.evaluate('new Promise((resolve) => requestAnimationFrame(() => setTimeout(resolve)))')
  return page
}

async function checkAccessibility(page: Page): Promise<void> {
  violations.push(...(await findViolations(page)).map((text) => `${page.url()}: ${text}`))
}

async function enterShop(page: Page, text: string): Promise<void> {
  await page.getByRole('textbox', { name: 'Compose file', exact: true }).fill(text)
}

/** Drops files on the editor as the desktop would, so that the browser's own handling takes part. */
async function dropFiles(page: Page, contents: Readonly<Record<string, string>>): Promise<void> {
  for (const [name, content] of Object.entries(contents)) users.write(name, content)
  const data = {
    items: [],
    files: Object.keys(contents).map((name) => join(users.directory, name)),
    dragOperationsMask: 1,
  }
  const { x, y } = (await page.locator('.editor').boundingBox())!
  const devtools = await page.context().newCDPSession(page)
  for (const type of ['dragEnter', 'dragOver', 'drop'] as const)
    await devtools.send('Input.dispatchDragEvent', { type, x: x + 200, y: y + 100, data })
}

test('a deployer pastes a Compose file, corrects its mistakes, sees what would change, and deploys it', async () => {
  const page = await visit('deployer', 'stacks')
  await see(page, 'There are no stacks that you may see')
  await click(page, 'link', 'Deploy a stack')
  await page.getByLabel('Name of the stack').fill('shop')
  await enterShop(page, SHOP.replace('replicas', 'replikas'))
  await see(page, /^Line 8: .*replikas/)
  await checkAccessibility(page)
  await enterShop(page, SHOP)
  await see(page, /key\.txt is missing/)
  await page
    .getByLabel(/^Files/)
    .setInputFiles({ name: 'key.txt', mimeType: 'text/plain', buffer: Buffer.from('sesame') })
  await page
    .getByLabel(/^Files/)
    .setInputFiles({ name: '.env', mimeType: 'text/plain', buffer: Buffer.from('TOKEN=hunter2') })
  await see(page, 'Added: key.txt and .env.')
  await click(page, 'button', 'Show what would change')
  await see(page, 'Create secret shop_key')
  await see(page, 'essaim stack deploy shop')
  await checkAccessibility(page)
  assert.equal(await users.run('deployer', 'docker service ls -q'), '')
  await click(page.getByRole('dialog'), 'button', 'Deploy')
  await see(page.getByRole('list', { name: 'Steps' }), 'Deploy shop_web')
  await see(page.getByRole('table', { name: 'Releases' }), 'Complete')
  await checkAccessibility(page)
  await click(page.getByRole('navigation', { name: 'Views' }), 'link', 'Overview')
  for (const part of ['shop.example.org', 'Running · 2 of 2', 'Volume on m3', 'shop_key'])
    await see(page.locator('.diagram'), part)
  await checkAccessibility(page)
  await m2.docker('node', 'update', '--availability', 'active', 'm2')
  assert.equal(
    await m2.docker('exec', 'shop_web.1', 'sh', '-c', 'echo $TOKEN $(cat /run/secrets/key)'),
    'hunter2 sesame',
  )
})

test("the editor opens with the stack's file, keeps its variables, and names the field that a dropped file changes", async () => {
  const page = await visit('deployer', 'stacks/shop?tab=deploy')
  await see(page.locator('.editor'), 'replicas: 2')
  await click(page, 'button', 'Show what would change')
  await see(page, 'Nothing would change')
  await click(page, 'button', 'Cancel')
  await page.getByRole('dialog').waitFor({ state: 'detached' })
  await dropFiles(page, { 'compose.yml': SHOP.replace('replicas: 2', 'replicas: 3'), '.env': 'TOKEN=hunter3' })
  await see(page.locator('.editor'), 'replicas: 3')
  await see(page, 'Added: .env.')
  await click(page, 'button', 'Show what would change')
  await see(page, /deploy\.replicas\s*2 → 3/)
  await see(page, 'replaces its tasks')
  assert.doesNotMatch(await page.getByRole('dialog').innerText(), /hunter/)
  await checkAccessibility(page)
  await click(page, 'button', 'Cancel')
  await page.getByRole('dialog').waitFor({ state: 'detached' })
})

test('a deployer changes the stack, compares two releases, and rolls the stack back', async () => {
  const page = await visit('deployer', 'stacks/shop?tab=deploy')
  await dropFiles(page, { 'compose.yml': SHOP.replace('replicas: 2', 'replicas: 3'), '.env': 'TOKEN=hunter2' })
  await see(page.locator('.editor'), 'replicas: 3')
  await click(page, 'button', 'Show what would change')
  await see(page, 'adds or removes tasks')
  await click(page.getByRole('dialog'), 'button', 'Deploy')
  await see(page.getByRole('row', { name: /Release 2/ }), 'Current')
  await page.getByLabel('Compare').selectOption('1')
  await see(page, /deploy\.replicas\s*2 → 3/)
  await click(page, 'button', 'Roll back to 1')
  await see(page.getByRole('dialog'), /deploy\.replicas\s*3 → 2/)
  await checkAccessibility(page)
  await click(page.getByRole('dialog'), 'button', 'Roll back')
  await see(page.getByRole('row', { name: /Release 3/ }), 'Current')
  const watcher = await visit('viewer', 'stacks/shop?tab=releases')
  await see(watcher, /^back to 1: web/)
  assert.equal(await watcher.getByRole('button', { name: /Roll back/ }).count(), 0)
})

test('a viewer watches the update that a deployer starts, and its rollback', async () => {
  const watcher = await visit('viewer', 'services/shop_web')
  await see(watcher, '2 of 2 tasks')
  const page = await visit('deployer', 'stacks/shop')
  await click(page, 'link', 'shop_web')
  await click(page, 'button', 'Change image')
  await page.getByRole('dialog').getByRole('textbox').fill('shop:2')
  await click(page.getByRole('dialog'), 'button', 'Update')
  // The delay of an hour holds the update here.
  await see(watcher, '1 of 2 tasks replaced')
  await see(watcher.getByRole('main').locator('header'), /shop:2$/)
  await checkAccessibility(watcher)
  assert.equal(await watcher.getByRole('button', { name: 'Roll back' }).count(), 0)
  await click(page, 'button', 'Roll back')
  await see(page.getByRole('dialog'), /image\s*\S*shop:2\S* → \S*shop:1/)
  await checkAccessibility(page)
  await click(page.getByRole('dialog'), 'button', 'Roll back')
  await see(watcher.getByRole('main').locator('header'), /shop:1$/)
  await see(page.getByRole('row', { name: /Release 5/ }), 'Current')
  await m2.docker('service', 'update', '--detach', '--update-delay', '0s', 'shop_web')
  await watcher.getByText('tasks replaced').waitFor({ state: 'detached' })
  await see(watcher, '2 of 2 tasks')
})

test('a viewer finds the cause of a crash, starting from the overview', async () => {
  const crash = `sh -c 'echo cannot reach the mail server >&2; exit 3'`
  await users.run(
    'deployer',
    `docker service create -d --name shop_mail --network shop_default --restart-delay 1s --no-healthcheck shop:1 ${crash}`,
  )
  try {
    const page = await visit('viewer', '')
    await see(page.getByRole('list', { name: 'Problems' }), /shop_mail.*(status|code) 3/)
    await checkAccessibility(page)
    await click(page, 'link', 'Read the logs')
    await see(page.getByRole('log'), 'cannot reach the mail server')
    const service = await visit('viewer', 'services/shop_mail')
    await see(service.getByRole('group', { name: 'The last lines of shop_mail' }), 'cannot reach the mail server')
  } finally {
    await m2.docker('service', 'rm', 'shop_mail')
  }
})

test('a viewer searches the logs of all its services, also of a removed one', async () => {
  const page = await visit('viewer', 'logs')
  const lines = page.getByRole('log')
  await see(lines, 'ready for orders')
  await page.getByRole('searchbox', { name: 'Search the logs' }).fill('MAIL server')
  await lines.getByText('ready for orders').first().waitFor({ state: 'detached' })
  await see(lines, 'mail server')
  await checkAccessibility(page)
})

test('a click on a plot shows the logs around that moment', async () => {
  const page = await visit('viewer', 'services/shop_db')
  await eventually('the logs', async () => {
    if (!page.url().includes('tab=logs&at=')) await page.locator('.u-over').first().click({ timeout: 5_000 })
    return page.url().includes('tab=logs&at=')
  })
  await see(page.getByRole('log'), 'ready for orders')
  await see(page, 'Follow new lines')
})

test('a deployer opens a shell in a task on another node', async () => {
  const page = await visit('deployer', 'services/shop_db')
  await click(page, 'button', 'Shell')
  const terminal = page.getByRole('dialog').locator('.xterm')
  await see(terminal, '~ #')
  await terminal.click()
  await page.keyboard.type('echo $((6 * 7)) > /data/answer; echo "it is $(cat /data/answer)"\n')
  await see(terminal, 'it is 42')
  await checkAccessibility(page)
  await click(page, 'button', 'Close')
  assert.equal(await m2.docker('exec', 'shop_db.1', 'cat', '/data/answer'), '42')
})

test('an admin sees the plots of a node, and what its loss would cost', async () => {
  const page = await visit('admin', 'nodes')
  await click(page, 'link', 'm3')
  await page
    .getByRole('img', { name: /^Memory: used at most [1-9]/ })
    .locator('canvas')
    .waitFor()
  await checkAccessibility(page)
  await click(page, 'link', 'If it fails')
  await see(page, 'shop_db.1 would be down.')
  await see(page, 'This node has the only copy.')
  await checkAccessibility(page)
})

test('the page shows that the leader is lost, and keeps working', async () => {
  const page = await visit('admin', 'nodes')
  await see(page, '3 nodes are ready')
  await cluster.host('m1').host.kill()
  await see(page.getByRole('row', { name: /m1/ }), 'Down')
  await see(page, 'Manager, leader')
  await checkAccessibility(page)
})

test('an admin previews a drain, starts it, and is told when the machine may be switched off', async () => {
  const page = await visit('admin', 'nodes/m3')
  await click(page, 'button', 'Drain')
  const dialog = page.getByRole('dialog')
  await see(dialog.getByRole('row', { name: /shop_db\.1/ }), 'Moves to m2')
  await see(dialog.getByRole('row', { name: /shop_data/ }), 'Moves to m2')
  await see(dialog, 'the managers have no majority')
  await checkAccessibility(page)
  await click(dialog, 'button', 'Drain the node')
  await see(page, 'The machine may be switched off')
  await see(page, 'the managers have no majority')
  assert.equal((await runningTask(cluster, m2, 'shop_db')).host, m2)
  await checkAccessibility(page)
})

test('an admin backs up a volume, and restores it', async () => {
  await users.run('local', `essaim backup enable --to ${join(m2.host.stateDir, 'backups')}`)
  await backupsOf(m2, 'shop_data')
  await inTask(m2, 'shop_db', 'echo good > /data/orders')
  const page = await visit('admin', 'volumes')
  await click(page, 'link', 'shop_data')
  await page
    .getByRole('button', { name: /^Back up/ })
    .first()
    .click()
  await click(page.getByRole('dialog'), 'button', 'Back up')
  await page.getByRole('dialog').waitFor({ state: 'detached' })
  await inTask(m2, 'shop_db', 'echo mistake > /data/orders')
  // A periodic restore point may be newer, and the first backup in the list may still be an earlier one.
  const newestBackup = page.getByRole('row', { name: 'the backup target' }).first()
  await eventually('the page to list all backups', async () => {
    const { Backups } = await backupsOf(m2, 'shop_data')
    return (await newestBackup.locator('time').getAttribute('datetime')) === new Date(Backups.at(-1)!.Time).toJSON()
  })
  await click(newestBackup, 'button', 'Restore')
  await see(page.getByRole('dialog'), 'no longer see what was written after')
  await checkAccessibility(page)
  await click(page.getByRole('dialog'), 'button', 'Restore')
  await eventually('the old data', async () => (await inTask(m2, 'shop_db', 'cat /data/orders')) === 'good', 120_000)
})

test('an admin moves a volume, and cancels the move', async () => {
  // The task ignores SIGTERM, so the move cannot finish.
  const flags = '--name notes --mount src=notes,dst=/data --stop-grace-period 1h --no-healthcheck'
  await users.run('local', `docker service create -d ${flags} bank:1 sleep 100000`)
  await inTask(m2, 'notes', 'echo kept > /data/note')
  await eventually('a backup for the next test', () => users.run('local', 'essaim backup now notes'))
  await m2.docker('node', 'update', '--availability', 'active', 'm3')
  const page = await visit('admin', 'volumes/notes')
  await click(page, 'button', 'Move')
  await click(page.getByRole('dialog'), 'button', 'Move')
  await click(page, 'button', 'Stop it')
  await checkAccessibility(page)
  await click(page.getByRole('dialog'), 'button', 'Stop it')
  await eventually('the end of the move', async () => (await volumesNamed(m2, 'notes'))[0]?.Operation === null)
  assert.deepEqual(
    (await volumesNamed(m2, 'notes')).map(({ Node }) => Node),
    ['m2'],
  )
})

test('an admin restores a volume that was removed', async () => {
  await m2.docker('service', 'rm', 'notes')
  const remove = 'docker ps --quiet --filter name=notes | xargs -r docker kill\nessaim volume rm notes'
  await eventually('the removal', () => users.run('local', remove))
  const page = await visit('admin', 'volumes')
  await click(page.getByRole('table', { name: 'Removed volumes' }), 'link', 'notes')
  await click(page, 'button', 'Restore')
  await checkAccessibility(page)
  await click(page.getByRole('dialog'), 'button', 'Restore')
  await see(page.getByRole('table', { name: 'Volumes', exact: true }), 'notes')
  const node = cluster.host((await volumesNamed(m2, 'notes'))[0]!.Node)
  const directory = await eventually('the volume', () =>
    node.docker('volume', 'inspect', '-f', '{{.Mountpoint}}', 'notes'),
  )
  assert.match(await node.host.run(['cat', `${directory}/note`]), /^kept/)
})

/** Views that no link of the navigation leads to. */
const DETAILS = ['services/shop_web', 'stacks/shop', 'nodes/m2', 'volumes/shop_data']

for (const role of ROLES)
  test(`every page is accessible to the role ${role}, and shows only what it may see and do`, async () => {
    const page = await visit(role, '')
    await page.emulateMedia({ colorScheme: role === 'deployer' ? 'dark' : 'light' })
    const links = await page.getByRole('navigation').first().getByRole('link').all()
    const listed = await Promise.all(links.map(async (link) => (await link.getAttribute('href'))?.slice(2) ?? ''))
    assert.ok(listed.includes('nodes'))
    if (role === 'viewer') await page.setViewportSize({ width: 360, height: 740 })
    let shown = ''
    for (const view of new Set([...listed, ...DETAILS])) {
      await visit(role, view)
      await checkAccessibility(page)
      if (await page.evaluate('document.documentElement.scrollWidth > innerWidth')) violations.push(`${view}: too wide`)
      shown += `\n${await page.getByRole('main').innerText()}\n`
    }
    assert.doesNotMatch(shown, /cannot be shown|may not call|sesame/)
    assert.equal(shown.includes('bank'), role === 'admin')
    assert.equal(shown.includes('If you drain it'), role === 'admin')
    assert.equal(shown.includes('Deploy a stack'), role !== 'viewer')
    if (role === 'viewer') assert.doesNotMatch(shown, /hunter2/)
  })
