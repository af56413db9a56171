/** Passkeys and keys in the team's dashboard, with Chromium and its virtual authenticator. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import type { Page } from 'playwright-core'
import { findViolations, TestBrowser } from '../kit/browser.ts'
import { eventually, TestCluster } from '../kit/cluster.ts'
import { TestUsers } from '../kit/users.ts'

const DOMAIN = 'cluster.example.org'
const SITE = `https://${DOMAIN}`

let cluster: TestCluster
let users: TestUsers
let browser: TestBrowser
let page: Page

const essaim = (line: string): Promise<string> => users.run('local', `essaim ${line}`)
const click = (name: string): Promise<void> => page.getByRole('button', { name, exact: true }).last().click()
const untilLoggedOut = () => page.getByRole('heading', { name: 'Log in to Essaim' }).waitFor()

before(async () => {
  cluster = await TestCluster.start({ name: 'e2pass', hosts: ['m1'] })
  const m1 = cluster.host('m1')
  users = new TestUsers(cluster, m1)
  const rules = `--host-resolver-rules=MAP *.example.org 127.0.0.1:${await users.port(m1, 443)}`
  // Chromium refuses WebAuthn on a page whose certificate it has only been told to overlook for one profile.
  ;[browser] = await Promise.all([TestBrowser.start([rules, '--ignore-certificate-errors']), cluster.formSwarm(['m1'])])
  await essaim('http enable --acme-directory https://127.0.0.1:1/')
  await essaim(`api enable; essaim dashboard enable --domain ${DOMAIN}`)
  await users.add('ana', '--role deployer --stack shop')
  await eventually('the page', async () =>
    (await cluster.curl(SITE, '-k', '--connect-to', `::${m1.address}:`)).includes('<title>Essaim'),
  )
  page = await browser.open(await users.run('ana', 'essaim dashboard link --quiet'))
  const session = await page.context().newCDPSession(page)
  await session.send('WebAuthn.enable')
  const abilities = { hasResidentKey: true, hasUserVerification: true, isUserVerified: true }
  await session.send('WebAuthn.addVirtualAuthenticator', {
    options: { protocol: 'ctap2', transport: 'internal', ...abilities },
  })
})
after(async () => {
  await browser[Symbol.asyncDispose]()
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

test('after the first link, a passkey logs in', async () => {
  await page.goto(`${SITE}/#/settings`)
  await click('Add a passkey')
  await page.getByRole('dialog').getByLabel('Name').fill('phone')
  await click('Add')
  await page.getByRole('row', { name: 'phone (passkey)' }).waitFor()
  assert.deepEqual([...(await findViolations(page)), ...browser.faults], [])
  await click('Log out')
  await click('Log in with a passkey')
  await page.getByRole('button', { name: 'Log out' }).waitFor()
  assert.match(await essaim('key ls ana'), /passkey +phone +.* ago/)
  await eventually('the entry', async () => /ana .* login +ok +.*passkey phone/.test(await essaim('audit')))
})

const post = (path: string, body: object): Promise<{ status: number; text: string }> =>
  page.evaluate(`fetch('${path}', { method: 'POST', body: ${JSON.stringify(JSON.stringify(body))} })
    .then(async (response) => ({ status: response.status, text: await response.text() }))`)

/** Lets the page at `origin` ask for the dashboard's passkey. */
async function sign(origin: string, options: string): Promise<string> {
  await page.goto(origin)
  const publicKey = `PublicKeyCredential.parseRequestOptionsFromJSON(${options})`
  const response = await page.evaluate<string>(
    `navigator.credentials.get({ publicKey: ${publicKey} }).then(JSON.stringify)`,
  )
  await page.goto(SITE)
  return response
}

test("the response of a passkey works once, and only from the dashboard's origin with the cluster's challenge", async () => {
  const offer = async (): Promise<string> => (await post('/login/options', {})).text
  const hostile = [`https://evil.${DOMAIN}/`, `${SITE}:8443/`]
  for (const origin of hostile) {
    await page.route(origin, (route) => route.fulfill({ contentType: 'text/html', body: 'hostile' }))
    assert.equal((await post('/login', { Passkey: await sign(origin, await offer()) })).status, 401, origin)
  }
  const forged = (await offer()).replace(/"challenge":".{4}/, '"challenge":"AAAA')
  assert.equal((await post('/login', { Passkey: await sign(SITE, forged) })).status, 401)
  const options = await offer()
  const Passkey = await sign(SITE, options)
  assert.equal((await post('/login', { Passkey })).status, 200)
  assert.equal((await post('/login', { Passkey })).status, 401)
  // Synchronised passkeys have no counter, so the challenge itself must be used up.
  assert.match((await post('/login', { Passkey: await sign(SITE, options) })).text, /already used/)
})

test('a session connects a terminal, and removing the first key ends all that came from it', async () => {
  await page.goto(`${SITE}/#/settings`)
  await page.reload()
  await click('Log in with a passkey')
  await click('Connect a terminal')
  await click('Create')
  const link = /essaim:\/\/[^'\s]+/.exec(await page.getByRole('dialog').getByText('essaim://').innerText())?.[0]
  await click('Done')
  await essaim(`login --context mac --name mac ${link ?? ''}`)
  await page.reload()
  await page.getByRole('row', { name: 'file (key)' }).getByRole('button', { name: 'Revoke' }).click()
  await page.getByText(/goes too: the key mac of ana and the passkey phone of ana/).waitFor()
  await click('Revoke')
  await untilLoggedOut()
  assert.equal(await essaim('key ls -q'), '')
  await click('Log in with a passkey')
  await page.getByRole('alert').getByText('passkey').waitFor()
})
