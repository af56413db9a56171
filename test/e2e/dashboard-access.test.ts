/** Getting into the dashboard, as docs/guides/dashboard.md describes it, and the attacks on it, with Chromium. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect, createServer, type AddressInfo, type Socket } from 'node:net'
import { join } from 'node:path'
import { after, afterEach, before, test } from 'node:test'
import type { Page } from 'playwright-core'
import type { DashboardSession } from '../../src/shared/api-types/dashboard.ts'
import { hashSecret } from '../../src/api/dashboard/index.ts'
import { findViolations, LocalDashboard, TestBrowser } from '../kit/browser.ts'
import { eventually, ROOT, runCommand, TestCluster, type TestHost } from '../kit/cluster.ts'
import { commandsOf } from '../kit/page.ts'
import { Pebble } from '../kit/pebble.ts'
import { TestUsers } from '../kit/users.ts'

const GUIDE = commandsOf(join(ROOT, 'docs/guides/dashboard.md'))
const SITE = 'https://cluster.example.org'
const IMAGE = 'essaim/demo:1'
/** It fits into a hostname. */
const HOSTILE = `"'><img/src=x/onerror=pwned=1><script>pwned=1</script>`

let cluster: TestCluster
let users: TestUsers
let pebble: Pebble
let browser: TestBrowser
let m1: TestHost, m2: TestHost, m3: TestHost, w1: TestHost
/** The node to which the DNS records lead the browser. */
let entry: TestHost
const pages: Page[] = []

const connections = new Set<Socket>()
const network = createServer((near) => {
  connections.add(near.on('error', () => undefined))
  void users.port(entry, 443).then((port) => {
    const far = connect(port, '127.0.0.1').on('error', () => near.destroy())
    near
      .once('close', () => far.destroy())
      .pipe(far)
      .pipe(near)
  })
})

before(async () => {
  cluster = await TestCluster.start({ name: 'e2dash', hosts: ['m1', 'm2', 'm3', 'w1'] })
  ;[m1, m2, m3, w1] = cluster.hosts as [TestHost, TestHost, TestHost, TestHost]
  entry = m2
  users = new TestUsers(cluster, m1)
  const enter = (command: readonly string[]) => cluster.network.enterOutside(command)
  pebble = new Pebble({ address: '198.18.60.1', records: [`* A ${m1.address}`], enter })
  await w1.host.run(['sh', '-c', 'echo "$0" >/proc/sys/kernel/hostname', HOSTILE])
  await once(network.listen(0, '127.0.0.1'), 'listening')
  browser = await TestBrowser.start([
    `--host-resolver-rules=MAP *.example.org 127.0.0.1:${(network.address() as AddressInfo).port}`,
  ])
  await Promise.all([cluster.formSwarm(['m1', 'm2', 'm3']), cluster.importDemoImage(IMAGE), pebble.start()])
  const stack = '--label=com.docker.stack.namespace=shop'
  await m1.docker('network', 'create', '--driver=overlay', stack, 'shop_default')
  await createService('shop_web', [stack, '--network=shop_default', '--constraint=node.role==worker', IMAGE])
})
afterEach(() => Promise.all(pages.splice(0).map((page) => page.context().close())))
after(async () => {
  network.close()
  await browser[Symbol.asyncDispose]()
  users[Symbol.dispose]()
  await pebble[Symbol.asyncDispose]()
  await cluster[Symbol.asyncDispose]()
})

const createService = (name: string, rest: readonly string[]) =>
  m1.docker('service', 'create', '--detach', '--no-resolve-image', '--name', name, ...rest)
const essaim = (line: string): Promise<string> => users.run('local', `essaim ${line}`)
const refusalOf = async (line: string): Promise<string> => (await users.try('local', `essaim ${line}`)).stderr
const follow = (heading: string, id = ''): Promise<string> =>
  users.run('local', GUIDE.get(heading)!.join('\n').replace('SESSION', id))
const curl = (host: TestHost, url: string, ...options: readonly string[]): Promise<string> =>
  cluster.curl(url, '--connect-to', `::${host.address}:`, '--cacert', pebble.rootFile, '--max-time', '30', ...options)

async function open(link: string): Promise<Page> {
  // curl checks the certificate.
  pages.push(await browser.open(link, { ignoreHTTPSErrors: true }))
  return pages.at(-1)!
}

async function logIn(user: string): Promise<Page> {
  const page = await open(await essaim(`dashboard link --quiet ${user}`))
  await page.getByRole('link', { name: 'shop_web' }).first().waitFor()
  return page
}

const readToken = (page: Page): Promise<string> => page.evaluate('localStorage["essaim-session"]')
const readCookie = async (page: Page) => (await page.context().cookies())[0]!
const untilLoggedOut = (page: Page) => page.getByRole('heading', { name: 'Log in to Essaim' }).waitFor()

/** Calls the API as the page does. */
async function call(page: Page, route: string, body?: object): Promise<{ status: number; text: string }> {
  const [method, path] = route.split(' ')
  const headers = { Authorization: `Bearer ${await readToken(page)}`, 'Content-Type': 'application/json' }
  const request = JSON.stringify({ method, headers, body: JSON.stringify(body) })
  return page.evaluate(
    `fetch('/v1.55${path!}', ${request}).then(async (r) => ({ status: r.status, text: await r.text() }))`,
  )
}

async function createExec(page: Page): Promise<string> {
  const body = { Cmd: ['sh'], Tty: true, AttachStdin: true, AttachStdout: true }
  return eventually('an exec', async () => {
    const { text } = await call(page, 'POST /containers/shop_web.1/exec', body)
    return (JSON.parse(text) as { Id?: string }).Id ?? assert.fail(text)
  })
}

/** Resolves to whether the shell has responded. It stays open as `shell`. */
const tryShell = (page: Page, site: string, execId: string, token: string): Promise<boolean> =>
  page.evaluate(`new Promise((resolve) => {
    shell = new WebSocket('${site.replace('http', 'ws')}/v1.55/exec/${execId}/start', ['essaim', '${token}'])
    let output = ''
    shell.onopen = () => shell.send('echo $((6*7))\\n')
    shell.onmessage = async ({ data }) => { const text = await data.text(); (output += text).includes('42') && resolve(true) }
    shell.onclose = () => resolve(false)
  })`)

async function findOwnSession(page: Page): Promise<DashboardSession> {
  const sessions = JSON.parse((await call(page, 'GET /dashboard/sessions')).text) as DashboardSession[]
  return sessions.find(({ Current }) => Current)!
}

const listSessions = async () => (await m1.api('GET', '/dashboard/sessions')).body as DashboardSession[]

test('essaim dashboard needs no setup, its link works once, and a shell reaches another node', async () => {
  using local = await LocalDashboard.start(['-H', `unix://${m1.socket}`])
  const link = await local.link()
  const page = await open(link)
  await page.getByRole('link', { name: 'shop_web' }).first().waitFor()
  assert.equal(page.url(), `${local.origin}/#/`)
  assert.ok(await tryShell(page, local.origin, await createExec(page), await readToken(page)))
  const second = await open(link)
  await second.getByText('This link was already used').waitFor()
  assert.deepEqual(await findViolations(second), [])
  await assert.rejects(LocalDashboard.start(['-H', `unix://${w1.socket}`]), /the dashboard needs a manager/)
})

test('hostile hostnames, labels, commands and log lines are only text on every page', async () => {
  const fields = ['--label', '--container-label', '--env'].map((flag) => `${flag}=x=${HOSTILE}`)
  const print = [
    'sh',
    '-c',
    'printf "%s\\n{\\"a\\":\\"<b id=x>\\"}\\n\\033]8;;javascript:pwned=1\\007x\\n" "$0"; exit 1',
  ]
  const stack = `--label=com.docker.stack.namespace=${HOSTILE}`
  await createService('hostile', [...fields, stack, '--restart-condition=none', IMAGE, ...print, HOSTILE])
  await eventually('the log', async () => {
    const tasks = await m1.docker('service', 'ps', '--no-trunc', 'hostile')
    return (await m1.docker('service', 'logs', 'hostile')).includes('<b id=x>') || assert.fail(tasks)
  })
  using local = await LocalDashboard.start(['-H', `unix://${m1.socket}`])
  const page = await open(await local.link())
  await page.getByText(HOSTILE).first().waitFor()
  const urls = new Set(['#/'])
  for (const url of urls) {
    await page.goto(`${local.origin}/${url}`)
    await page.locator('main h1').waitFor()
    await page.locator('main .loading').first().waitFor({ state: 'detached' })
    if (url === '#/logs') await page.getByText('<b id=x>').first().waitFor()
    const links = await page.evaluate<string[]>('[...document.links].map((link) => link.getAttribute("href"))')
    assert.equal(await page.locator('img[src^=x], body script, b#x, [href^=javascript]').count(), 0, url)
    // Other parameters, such as times, would make the set endless.
    for (const link of links) if (/^#\/[^?]*(\?tab=\w+)?$/.test(link) && !/shop/.test(link)) urls.add(link)
  }
  assert.equal(await page.evaluate('typeof pwned'), 'undefined')
  assert.deepEqual(browser.faults, [])
  await assert.rejects(page.evaluate('document.body.innerHTML = "<b>"'), /TrustedHTML/)
  await m1.docker('service', 'rm', 'hostile')
})

test('the managers serve the dashboard with an ordered certificate, and a worker does not', async () => {
  assert.match(await refusalOf('dashboard enable --domain cluster.example.org'), /needs the HTTP ingress/)
  await essaim(`http enable --acme-directory ${pebble.directoryUrl} --acme-ca ${pebble.directory}/ca.pem`)
  const router = ['rule=Host(`evil.example.org`) || PathPrefix(`/`)', 'priority=1000000', 'tls=true']
  const labels = [
    'enable=true',
    'http.services.e.loadbalancer.server.port=80',
    ...router.map((each) => `http.routers.e.${each}`),
  ]
  await createService('evil', [...labels.map((label) => `--label=traefik.${label}`), IMAGE])
  assert.match(await refusalOf('dashboard enable --domain evil.example.org'), /evil serves evil.example.org/)
  assert.match(await refusalOf('dashboard enable --domain "*.example.org"'), /Domain must be a host name/)
  assert.match(await follow('Serve it to a team'), /Dashboard: https:\/\/cluster.example.org$/)
  for (const host of [m1, m2, m3])
    await eventually(`the page at ${host.name}`, async () => (await curl(host, SITE)).includes('<title>Essaim'))
  await eventually('the refusal', async () =>
    (await curl(w1, SITE, '--insecure')).includes('does not serve the dashboard'),
  )
  await assert.rejects(curl(w1, SITE), 'the worker does not have the certificate')
  assert.equal(await curl(m1, 'http://cluster.example.org/', '--write-out', '%{redirect_url}'), `${SITE}/`)
  assert.match(await essaim('api status'), /disabled/)
})

test("a link logs in once, with its user's permissions, and no log or response has its secrets", async () => {
  const printed = await follow('Log somebody in')
  assert.match(printed, /^[█▀▄ ]{30,}$/m)
  const link = /^https:.*/m.exec(printed)![0]
  const page = await open(link)
  await page.getByRole('link', { name: 'shop_web' }).first().waitFor()
  await (await open(link)).getByText('This link was already used').waitFor()
  const { name, value, secure, httpOnly, sameSite } = await readCookie(page)
  assert.deepEqual([name, secure, httpOnly, sameSite], ['__Host-essaim', true, true, 'Strict'])
  assert.match((await call(page, 'GET /whoami')).text, /"Name":"ana"/)
  assert.equal((await call(page, 'GET /services/evil')).status, 404)
  assert.match((await call(page, 'POST /dashboard/links', {})).text, /"User":"ana"/)
  for (const route of ['POST /dashboard/disable', 'GET /users', 'POST /containers/create', 'POST /alerts/x/test'])
    assert.equal((await call(page, route)).status, 403, route)
  assert.equal((await call(page, 'POST /dashboard/links', { User: 'boss' })).status, 403)
  const Labels = { 'traefik.enable': 'true', 'traefik.http.routers.a.rule': 'Host(`cluster.example.org`)' }
  const spec = {
    Name: 'shop_fake',
    Labels,
    TaskTemplate: { ContainerSpec: { Image: IMAGE }, Networks: [{ Target: 'shop_default' }] },
  }
  await essaim(`stack grant shop --domain cluster.example.org --image essaim/demo`)
  entry = m1
  assert.match((await call(await logIn('ana'), 'POST /services/create', spec)).text, /the dashboard's domain/)
  entry = m2
  const audit = await eventually('the audit log', async () => {
    const text = await essaim('audit')
    return /ana +198\.18\.60\.1 +dashboard disable +refused/.test(text) && text
  })
  const written = [
    audit,
    await essaim('user inspect ana'),
    await essaim('dashboard sessions'),
    m1.log(),
    m2.log(),
  ].join()
  for (const secret of [link.split('=')[1]!, value, await readToken(page)]) assert.ok(!written.includes(secret))
})

test('neither the cookie nor the token alone is a session, and a sibling domain cannot use both', async () => {
  const page = await logIn('ana')
  const token = await readToken(page)
  const { name, value } = await readCookie(page)
  const execId = await createExec(page)
  const cookie = `Cookie: ${name}=${value}`
  const bearer = `Authorization: Bearer ${token}`
  const whoami = (...headers: string[]) => curl(m2, `${SITE}/v1.55/whoami`, ...headers.flatMap((each) => ['-H', each]))
  assert.match(await whoami(cookie, bearer), /"Name":"ana"/)
  for (const half of [cookie, bearer]) assert.match(await whoami(half), /session has ended/)
  const sibling = await page.context().newPage()
  await eventually('the sibling', async () => (await sibling.goto('https://evil.example.org/'))?.ok())
  assert.equal(await tryShell(sibling, SITE, execId, token), false)
  const refused = sibling.waitForResponse(`${SITE}/logout`)
  await sibling.evaluate(
    `document.body.innerHTML = '<form method=post action=${SITE}/logout>'; document.forms[0].submit()`,
  )
  assert.equal((await refused).status(), 403)
  assert.ok(await tryShell(page, SITE, execId, token))
})

test('no key can sign a token: a stored hash, a changed token and that of another dashboard are refused', async () => {
  using local = await LocalDashboard.start(['-H', `unix://${m2.socket}`])
  const page = await logIn('ana')
  const other = await open(await local.link())
  const token = (await readToken(page)) + (await readCookie(page)).value
  const whoami = (bearer: string) => curl(m2, `${SITE}/v1.55/whoami`, '-H', `Authorization: Bearer ${bearer}`)
  assert.match(await whoami(token), /"Name":"ana"/)
  for (const forged of [hashSecret(token), (await findOwnSession(page)).ID, `${token}A`, await readToken(other)])
    assert.match(await whoami(forged), /session has ended/)
  const refused = await fetch(`${local.origin}/v1.55/whoami`, { headers: { Authorization: `Bearer ${token}` } })
  assert.equal(refused.status, 401)
})

test('an ended session loses its page and its shell, and users see only their own sessions', async () => {
  await essaim('user add eye --role viewer')
  const page = await logIn('ana')
  const viewer = await logIn('eye')
  const own = await findOwnSession(page)
  assert.doesNotMatch((await call(viewer, 'GET /dashboard/sessions')).text, /"ana"/)
  assert.equal((await call(viewer, `DELETE /dashboard/sessions/${own.ID}`)).status, 404)
  assert.ok(await tryShell(page, SITE, await createExec(page), await readToken(page)))
  assert.match(await follow('End sessions', own.ID), new RegExp(`${own.ID} +ana +Chrome on Linux +198.18.60.1 `))
  await untilLoggedOut(page)
  await eventually('the shell to end', () => page.evaluate<boolean>('shell.readyState === WebSocket.CLOSED'))
  await essaim('user renew eye')
  await untilLoggedOut(viewer)
})

test('a user creates a link for a phone in the settings, and ends its session there', async () => {
  const page = await logIn('ana')
  await page.goto(`${SITE}/#/settings`)
  await page.getByRole('button', { name: 'Create a link' }).click()
  await page.getByRole('button', { name: 'Create', exact: true }).click()
  await page.getByRole('img', { name: 'The link as a QR code' }).waitFor()
  const link = await page.getByRole('dialog').getByText('#login=').innerText()
  await page.getByRole('button', { name: 'Done' }).click()
  pages.push(await browser.open(link, { ignoreHTTPSErrors: true, userAgent: 'Android Firefox' }))
  await page.getByRole('row', { name: 'Firefox on Android' }).getByRole('button', { name: 'End' }).click()
  await page.getByRole('dialog').getByRole('button', { name: 'End' }).click()
  await untilLoggedOut(pages.at(-1)!)
})

test('unfinished requests of a stranger do not turn the dashboard off', async () => {
  const flood = `const start = (path, bytes) => new Promise((resolve) => {
      const socket = require('tls').connect({ host: '${m2.address}', port: 443, rejectUnauthorized: false })
      const head = 'POST ' + path + ' HTTP/1.1\\r\\nHost: ${new URL(SITE).host}\\r\\nOrigin: ${SITE}\\r\\n'
      socket.on('error', resolve).write(head + 'Content-Length: ' + (bytes + 99) + '\\r\\n\\r\\n' + ' '.repeat(bytes), resolve)
    })
    Promise.all(Array.from({ length: 520 }, () => start('/login', 1)))
      .then(() => console.log(require('child_process').execSync(process.argv[1]).toString()))
      .then(() => process.exit())`
  const visit = `curl -sk --max-time 8 --connect-to ::${m2.address}: ${SITE}`
  const [file, ...args] = cluster.network.enterOutside([process.execPath, '-e', flood, visit])
  assert.match((await runCommand(file, args)).stdout, /<title>Essaim/)
})

test('a link asks before it replaces a session', async () => {
  const page = await logIn('ana')
  const link = await essaim('dashboard link --quiet eye')
  for (const [button, name] of [
    ['Stay logged in', 'ana'],
    ['Use the link', 'eye'],
  ] as const) {
    await page.goto(link)
    await page.getByRole('button', { name: button }).click()
    await page.getByRole('button', { name: 'Log out' }).waitFor()
    assert.match((await call(page, 'GET /whoami')).text, new RegExp(`"Name":"${name}"`))
  }
})

test('removing an admin ends the links that it has made, also through another user, and says what to rotate', async () => {
  await essaim('user add chief --role admin')
  const linkBy = async (page: Page): Promise<string> =>
    (JSON.parse((await call(page, 'POST /dashboard/links', { User: 'eye' })).text) as { URL: string }).URL
  const chief = await logIn('chief')
  const own = await logIn('eye')
  const posing = await open(await linkBy(chief))
  await posing.getByRole('button', { name: 'Log out' }).waitFor()
  const unopened = await linkBy(posing)
  assert.match(await refusalOf('user rm chief'), /join-token --rotate/)
  await untilLoggedOut(posing)
  await (await open(unopened)).getByText('already used').waitFor()
  assert.equal((await call(own, 'GET /whoami')).status, 200)
})

test('the audit log has every login, wrong link and logout, and names the session of a change', async () => {
  await logIn('eye')
  const page = await logIn('eye')
  const { ID } = await findOwnSession(page)
  await call(page, 'POST /dashboard/links', {})
  await page.getByRole('button', { name: 'Log out' }).click()
  await untilLoggedOut(page)
  await untilLoggedOut(await open(`${SITE}/#login=wrong`))
  const lines = [
    `${ID} +eye +\\S+ +login +ok +Chrome`,
    `${ID} +eye +\\S+ +dashboard links +ok`,
    `${ID} +eye +\\S+ +logout +ok`,
  ]
  await eventually('the entries', async () => {
    const log = await essaim('audit --tail 12')
    return [...lines, 'unknown +\\S+ +login +refused'].every((line) => new RegExp(line).test(log))
  })
})

test('logging out ends the session on the managers', async () => {
  const page = await logIn('eye')
  const { ID } = await findOwnSession(page)
  await page.getByRole('button', { name: 'Log out' }).click()
  await untilLoggedOut(page)
  assert.ok((await listSessions()).every((session) => session.ID !== ID))
})

test('disabling the dashboard or the API ends all sessions permanently', async () => {
  assert.notDeepEqual(await listSessions(), [])
  assert.equal(await follow('Turn it off'), 'Dashboard: disabled')
  assert.match(await refusalOf('dashboard link ana'), /run "essaim dashboard enable" first/)
  await follow('Serve it to a team')
  assert.deepEqual(await listSessions(), [])
  await essaim('api disable')
  assert.equal(await essaim('dashboard status'), 'Dashboard: disabled')
  await follow('Serve it to a team')
})

test('a session outlives its manager, and both dashboards stay readable without a majority', async () => {
  for (const host of [m1, m3])
    await eventually(`the page at ${host.name}`, async () => (await curl(host, SITE)).includes('<title>Essaim'))
  using local = await LocalDashboard.start(['-H', `unix://${m1.socket}`])
  entry = m3
  const team = await logIn('ana')
  const own = await open(await local.link())
  entry = m1
  await m3.host.kill()
  // The relay does not notice a dead machine.
  for (const near of connections) near.destroy()
  await eventually(
    'a change on the other manager',
    async () => (await call(team, 'POST /dashboard/links', {})).status === 200,
  )
  await m2.host.kill()
  for (const page of [team, own]) {
    await page.getByText('The managers have no majority.').first().waitFor()
    await page.reload()
    await page.getByRole('link', { name: 'shop_web' }).first().waitFor()
  }
  assert.equal((await call(team, 'DELETE /services/shop_web')).status, 503)
})
