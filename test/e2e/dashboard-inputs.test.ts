/** The dashboard changes nothing that the user has not touched, and loses nothing that they have entered. */
// Needs: git
import assert from 'node:assert/strict'
import { after, afterEach, before, test } from 'node:test'
import type { Locator, Page } from 'playwright-core'
import type { StackVariablesBody } from '../../src/shared/api-types/stack-variables.ts'
import { click, findViolations, LocalDashboard, see, TestBrowser } from '../kit/browser.ts'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'
import { selfSigned } from '../kit/pebble.ts'
import { TestUsers } from '../kit/users.ts'

const IDLE = `x-idle: &idle
  command: [sleep, "100000"]
  healthcheck: { disable: true }
  stop_grace_period: 0s
  deploy: { update_config: { monitor: 500ms }, placement: { constraints: [node.hostname == m1] } }
`

const SHOP = `${IDLE}services:
  web:
    <<: *idle
    image: app:\${TAG:-1}
    env_file: [tracked.env, local.env]
    environment: { MODE: "\${MODE:-development}", REGION: "\${REGION:-none}", NOTE: "\${A:-}" }
  worker:
    <<: *idle
    build: { dockerfile_inline: "FROM app:1\\nARG REV\\nLABEL rev=$$REV", args: { REV: "\${REV:-dev}" } }
  debug: { <<: *idle, image: "app:1", profiles: [debug], environment: { LEVEL: low } }
  unused: { <<: *idle, image: "app:1", profiles: [other] }
`
const UP = 'MODE=production TAG=3 essaim compose -p shop --env-file production.env --profile debug up -d'

/** It has no variable in a setting, so its releases do not record the names of the active profiles. */
const TOOLS = `${IDLE}services:
  main: { <<: *idle, image: "app:1" }
  debug: { <<: *idle, image: "app:1", profiles: [debug], environment: { LEVEL: low } }
`
const VAULT = `${IDLE}services:
  main: { <<: *idle, image: "app:1", secrets: [token] }
secrets: { token: { content: "\${TOKEN:-guess}" } }
`
const TRICKY = 'pa$$w0rd #1'

let cluster: TestCluster
let m1: TestHost
let users: TestUsers
let dashboard: LocalDashboard
let browser: TestBrowser
let page: Page

const run = (script: string): Promise<string> => users.run('local', script)
const dialog = (): Locator => page.getByRole('dialog')
const editor = (): Locator => page.getByRole('textbox', { name: 'Compose file', exact: true })
const findRow = (name: string | RegExp): Locator => page.getByRole('row', { name })
const checkPage = async (): Promise<void> => assert.deepEqual(await findViolations(page), [])

before(async () => {
  cluster = await TestCluster.start({ name: 'e2inp', hosts: ['m1', 'w1'] })
  m1 = cluster.host('m1')
  users = new TestUsers(cluster, m1)
  const formed = cluster.formSwarm(['m1'], ['--dispatcher-heartbeat', '2s'])
  ;[browser] = await Promise.all([TestBrowser.start(), formed, cluster.importDemoImage('app:1')])
  users.write('compose.yaml', SHOP)
  users.write('production.env', 'REGION=europe\nREV=abc\n')
  users.write('tracked.env', 'COLOUR=green\n')
  users.write('local.env', 'PASSWORD=hunter2\n')
  await run(`docker tag app:1 app:3
    git init --quiet && git add compose.yaml production.env tracked.env
    git -c user.name=Ada -c user.email=ada@example.org commit --quiet --message Start
    ${UP}`)
  dashboard = await LocalDashboard.start(['-H', `unix://${m1.socket}`])
  page = await browser.open(await dashboard.link(), { reducedMotion: 'reduce' })
})
afterEach(() => assert.deepEqual(browser.faults.splice(0), []))
after(async () => {
  await browser[Symbol.asyncDispose]()
  dashboard[Symbol.dispose]()
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

/** Loads the page again, so that a test inherits no open dialog. @param view the part of the URL after `#/` */
async function visit(view: string): Promise<void> {
  await page.goto(`${dashboard.origin}/#/${view}`)
  await page.reload()
}

/** Returns the text of the dialog, once it has the plan. */
async function review(): Promise<string> {
  await click(page, 'button', 'Show what would change')
  await dialog()
    .getByRole('list', { name: 'Changes' })
    .or(dialog().locator('.notice'))
    .first()
    .waitFor({ state: 'attached' })
  return dialog().innerText()
}

/** Confirms the dialog, and waits for the end of its release. */
async function confirmRelease(button: string, number: number): Promise<void> {
  await click(dialog(), 'button', button)
  await see(findRow(new RegExp(`^Release ${number}\\b`)), 'Current')
}

async function setVariable(name: string, value: string): Promise<void> {
  await dialog().getByLabel(/^Name/).fill(name)
  await dialog()
    .getByLabel(/^Value/)
    .fill(value)
  await click(dialog(), 'button', 'Save')
  await dialog().waitFor({ state: 'detached' })
}

const readInWeb = (words: string): Promise<string> => m1.docker('exec', 'shop_web.1', 'sh', '-c', `echo "${words}"`)
const readApi = (path: string): Promise<string> =>
  run(`curl --silent --fail --unix-socket ${m1.socket} http://m1${path}`)
const readStorage = (tab: Page): Promise<string> => tab.evaluate('JSON.stringify([localStorage, sessionStorage])')

test('the editor starts from the shell, the env files and the profiles of the running release', async () => {
  await visit('stacks/shop?tab=deploy')
  const plan = await review()
  assert.match(plan, /Nothing would change/)
  assert.match(plan, /Left out, because of their profiles: unused/)
  assert.doesNotMatch(plan, /missing here|not in the file:|accept/)
})

test('an edit of a service with a profile is deployed, and the next edit has the same inputs', async () => {
  await visit('stacks/shop?tab=deploy')
  await editor().fill(SHOP.replace('LEVEL: low', 'LEVEL: high'))
  const plan = await review()
  assert.match(plan, /Update service shop_debug/)
  assert.doesNotMatch(plan, /shop_web|shop_worker|accept/)
  await confirmRelease('Deploy', 2)
  await visit('stacks/shop?tab=deploy')
  assert.match(await review(), /Nothing would change/)
  assert.equal(await page.getByText('Discard the edit').count(), 0)
  assert.equal(await readInWeb('$MODE $REGION $COLOUR $PASSWORD'), 'production europe green hunter2')
})

test('a value that the cluster does not hand out is never replaced by a default', async () => {
  users.write('vault.yaml', VAULT)
  await run('TOKEN=sesame essaim compose -p vault -f vault.yaml up -d')
  assert.doesNotMatch(await readApi('/stacks/vault/releases/1/content'), /sesame/)
  await visit('stacks/vault?tab=deploy')
  await see(page, /the running release has TOKEN from a terminal/)
  await click(page, 'button', 'Set a variable')
  await setVariable('TOKEN', 'sesame')
  assert.match(await review(), /Nothing would change/)
})

test('an edit can be discarded', async () => {
  await visit('stacks/shop?tab=deploy')
  await editor().fill(SHOP.replace('LEVEL: low', 'LEVEL: wrong'))
  await click(page, 'button', 'Discard the edit')
  await click(dialog(), 'button', 'Discard')
  await see(page.locator('.editor'), 'LEVEL: high')
})

test('a service whose profile was only active earlier stays as it is, until it is edited', async () => {
  users.write('tools.yaml', TOOLS)
  await run('essaim compose -p tools -f tools.yaml --profile debug up -d')
  await visit('stacks/tools?tab=deploy')
  assert.doesNotMatch(await review(), /debug/)
  users.write('tools.yaml', TOOLS.replace('low', 'middle'))
  await run('essaim compose -p tools -f tools.yaml up -d')
  await visit('stacks/tools?tab=deploy')
  await page.getByLabel('Remove what is not in the file').check()
  assert.match(await review(), /Nothing would change/)
  await click(dialog(), 'button', 'Cancel')
  await editor().fill(TOOLS.replace('low', 'high'))
  assert.match(await review(), /Update service tools_debug/)
})

test('an edit outlives a new variable and a reload, and the variable has the value that was typed', async () => {
  await visit('stacks/shop?tab=deploy')
  await editor().fill(SHOP.replace('LEVEL: low', 'LEVEL: mine'))
  await page
    .getByLabel(/^Files/)
    .setInputFiles({ name: 'key.txt', mimeType: 'text/plain', buffer: Buffer.from('opal') })
  await click(page, 'button', 'Set a variable')
  await setVariable('A', TRICKY)
  await see(page, 'It has A.')
  await click(page, 'link', 'Variables')
  await click(page, 'button', 'Apply to the services')
  await confirmRelease('Apply', 3)
  assert.equal(await readInWeb('$NOTE'), TRICKY)
  await visit('stacks/shop?tab=deploy')
  await see(page.locator('.editor'), 'LEVEL: mine')
  await see(page, 'Add again: key.txt')
  assert.doesNotMatch(await readStorage(page), /opal|w0rd|hunter2/)
  assert.equal(await page.getByText('after you began this edit').count(), 0)
})

test('the editor says that somebody has deployed since an edit began', async () => {
  await run(UP)
  await see(page, 'Release 4 was deployed after you began this edit')
  await see(page.locator('.editor'), 'LEVEL: mine')
  await checkPage()
})

test('a variable keeps its value unless the user types another one', async () => {
  await visit('stacks/shop?tab=variables')
  const readValues = async () => (JSON.parse(await readApi('/stacks/shop/variables')) as StackVariablesBody).Variables
  await click(page, 'button', 'Change')
  await dialog().waitFor()
  await page.keyboard.press('Enter')
  await dialog().waitFor({ state: 'detached' })
  assert.deepEqual(await readValues(), { A: TRICKY })
  await click(page, 'button', 'Change')
  await setVariable('A', '')
  assert.deepEqual(await readValues(), { A: '' })
  await click(page, 'button', 'Change')
  await dialog().locator('textarea').fill('typed')
  await page.keyboard.press('Enter')
  await dialog().waitFor({ state: 'detached' })
  assert.deepEqual(await readValues(), { A: 'typed' })
  await click(page, 'button', 'Change')
  await setVariable('A', TRICKY)
})

test("a service's rollback names the release and what stays, and Back does not offer it again", async () => {
  await run(`${UP.replace('TAG=3', 'TAG=1')} web`)
  await visit('services/shop_worker')
  await click(page, 'button', 'Roll back')
  await see(dialog(), 'The whole stack shop returns to release 4.')
  await see(dialog(), 'shop_worker does not change.')
  await checkPage()
  await confirmRelease('Roll back', 6)
  await page.goBack()
  await page.getByRole('heading', { level: 1, name: 'shop_worker', includeHidden: true }).waitFor()
  assert.doesNotMatch(page.url(), /action/)
})

test('after a failed release, the page says which one still serves', async () => {
  users.write(
    'tools.yaml',
    TOOLS.replace('image: "app:1" }', 'image: "app:1", entrypoint: [sh, -c, "exit 3"], restart: always }'),
  )
  assert.notEqual((await users.try('local', 'essaim compose -p tools -f tools.yaml up -d')).status, 0)
  await visit('stacks/tools?tab=releases')
  await see(page, 'Release 2 still serves.')
  await see(findRow(/^Release 2\b/), 'Current')
})

test('after a failed first release, a variable repairs it without undoing anything', async () => {
  const app = '{ <<: *idle, image: "app:1", restart: always, entrypoint: [sh, -c, "[ $$DB = up ] && exec sleep 100000"]'
  // On a busy machine, a shorter watch could end before the node has seen the crash.
  const watch = 'deploy: { update_config: { monitor: 5s }, placement: { constraints: [node.hostname == m1] } }'
  users.write('first.yaml', `${IDLE}services:\n  app: ${app}, ${watch}, environment: { DB: "\${DB:-down}" } }\n`)
  assert.notEqual((await users.try('local', 'essaim compose -p first -f first.yaml up -d')).status, 0)
  await visit('stacks/first?tab=releases')
  await see(page, 'These services have kept its version: first_app.')
  await click(page, 'link', 'Variables')
  await click(page, 'button', 'Add a variable')
  await setVariable('DB', 'up')
  await click(page, 'button', 'Apply to the services')
  await see(dialog(), 'first_app')
  assert.doesNotMatch(await dialog().innerText(), /manual changes/)
  await confirmRelease('Apply', 2)
})

test('the secrets of a served certificate and of the DNS provider stay until others replace them', async () => {
  for (const name of ['old', 'new']) users.write(`${name}.pem`, selfSigned('DNS:shop.test'))
  await run(`echo key | essaim secret create dns-key -
    essaim secret create --label essaim.certificate=true old-tls old.pem
    essaim http enable --dns-provider /bin/true --dns-secret dns-key
    docker service create -d --name site --replicas 0 -l traefik.enable=true -l 'traefik.http.routers.site.rule=Host(\`shop.test\`)' \\
      -l traefik.http.services.site.loadbalancer.server.port=80 app:1`)
  await visit('settings?tab=secrets')
  await see(findRow('old-tls'), 'HTTPS for shop.test')
  await see(findRow('dns-key'), 'Orders of certificates')
  await click(findRow('old-tls'), 'button', 'Remove')
  await click(dialog(), 'button', 'Remove')
  await see(dialog(), 'the only valid certificate of shop.test')
  assert.match((await m1.tryDocker('secret', 'rm', 'old-tls')).stderr, /the only valid certificate of shop\.test/)
  assert.match((await m1.tryDocker('secret', 'rm', 'dns-key')).stderr, /in use for ordering certificates/)
  await run('essaim secret create --label essaim.certificate=true new-tls new.pem')
  await click(dialog(), 'button', 'Remove')
  await see(findRow('new-tls'), 'HTTPS for shop.test')
  await findRow('old-tls').waitFor({ state: 'detached' })
})

async function startLoop(tab: Page, service: string, prefix: string): Promise<void> {
  await tab.goto(`${dashboard.origin}/#/services/${service}?action=shell`)
  const terminal = tab.getByRole('dialog').locator('.xterm')
  await see(terminal, '~ #')
  await terminal.click()
  await tab.keyboard.type(`${prefix} while :; do echo round $((6 * 7)); sleep 4242; done\n`)
  await see(terminal, 'round 42')
}

async function expectNoShell(container: string): Promise<void> {
  await eventually('the end of the shell', async () => !/\bsh\b|sleep 4/.test(await m1.docker('top', container)))
}

test('a shell ends with its dialog, also on another node', async () => {
  const flags = '--constraint node.hostname==w1 --mount src=notes,dst=/data --no-healthcheck'
  await run(`docker service create --quiet --update-monitor 1s --name notes ${flags} app:1 sleep 100000`)
  await startLoop(page, 'notes', 'sleep 4343 &')
  await click(page, 'button', 'Close')
  await expectNoShell('notes.1')
})

test('a logout ends a shell that ignores the hang-up, and every tab forgets its edits', async () => {
  const other = await page.context().newPage()
  await startLoop(other, 'shop_web', "trap '' HUP;")
  assert.match(await readStorage(page), /LEVEL: mine/)
  const third = await page.context().newPage()
  await third.goto(dashboard.origin)
  await click(third, 'button', 'Log out')
  await expectNoShell('shop_web.1')
  assert.equal(await readStorage(page), '[{},{}]')
  await page.context().close()
  page = await browser.open(await dashboard.link(), { reducedMotion: 'reduce' })
})

test('Shell chooses no task on a dead node', async () => {
  await cluster.host('w1').host.kill()
  await eventually('the loss of w1', async () => (await m1.docker('node', 'ls')).includes('Down'))
  await visit('services/notes?action=shell')
  await see(dialog(), 'The node of this task does not respond.')
})
