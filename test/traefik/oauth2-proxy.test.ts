/**
 * The recipe from oauth2-proxy's manual, with the real oauth2-proxy: `errors` shows its form for the 401 of
 * `forwardauth`.
 */
// Needs: oauth2-proxy
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { hash } from 'node:crypto'
import { mkdtempSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { startApplication, type Received } from '../integration/ingress/application.ts'
import { eventually } from '../kit/cluster.ts'
import { visit } from '../kit/http-proxy.ts'
import { withBoth } from './proxies.ts'

const PAGE = 'https://app.test/report?year=2025&format=pdf'

const services = {
  oauth: {
    'routers.oauth.rule': 'Host(`app.test`) && PathPrefix(`/oauth2/`)',
    'services.oauth.loadbalancer.server.port': '4180',
    'middlewares.oauth-auth.forwardauth.address': 'http://oauth:4180/oauth2/auth',
    'middlewares.oauth-auth.forwardauth.trustforwardheader': 'true',
    'middlewares.oauth-auth.forwardauth.authresponseheaders': 'X-Auth-Request-User',
    'middlewares.oauth-errors.errors.status': '401-403',
    'middlewares.oauth-errors.errors.service': 'oauth',
    'middlewares.oauth-errors.errors.query': '/oauth2/sign_in?rd={url}',
  },
  app: { 'routers.app.middlewares': 'oauth-errors,oauth-auth' },
}

async function startOauth2Proxy(flags: readonly string[]): Promise<AsyncDisposable> {
  const common = [
    '--http-address=0.0.0.0:4180',
    '--reverse-proxy',
    '--set-xauthrequest',
    '--whitelist-domain=app.test',
    '--email-domain=*',
  ]
  const provider = [
    '--provider=github',
    '--client-id=id',
    '--client-secret=secret',
    `--cookie-secret=${'x'.repeat(16)}`,
  ]
  const child = spawn('oauth2-proxy', [...common, ...provider, ...flags], { stdio: 'ignore' })
  const ended = new Promise((resolve) => child.on('exit', resolve))
  await eventually('oauth2-proxy to listen', () =>
    visit('http://oauth/ping', { port: 4_180 }).then(
      () => true,
      () => false,
    ),
  )
  return {
    async [Symbol.asyncDispose]() {
      child.kill('SIGKILL')
      await ended
    },
  }
}

await startApplication()

test('a visitor gets the form, signs in, and returns to the page that was asked for', async () => {
  const users = join(mkdtempSync(join(tmpdir(), 'oauth-')), 'users')
  writeFileSync(users, `ann:{SHA}${hash('sha1', 'secret', 'base64')}\n`)
  await using _ = await startOauth2Proxy([`--htpasswd-file=${users}`])
  const { traefik, essaim } = await withBoth({ services }, async () => {
    const form = await visit(PAGE)
    const rd = /name="rd" value="([^"]*)"/.exec(form.body)?.[1]?.replaceAll('&amp;', '&') ?? ''
    const fields = Buffer.from(new URLSearchParams({ rd, username: 'ann', password: 'secret' }).toString())
    const headers = { 'content-type': 'application/x-www-form-urlencoded' }
    const signedIn = await visit('https://app.test/oauth2/sign_in', { method: 'POST', headers }, fields)
    const cookie = signedIn.headers['set-cookie']?.map((each) => each.split(';')[0]).join('; ')
    const page = await visit(signedIn.headers.location ?? '', { headers: { cookie } })
    return [form.status, signedIn.headers.location, (JSON.parse(page.body) as Received).headers['x-auth-request-user']]
  })
  assert.deepEqual([traefik, essaim], [[401, PAGE, 'ann'], traefik])
})

test('with statusRewrites, a visitor goes straight to the provider and gets the cookie against CSRF', async () => {
  await using _ = await startOauth2Proxy(['--skip-provider-button'])
  const oauth = { ...services.oauth, 'middlewares.oauth-errors.errors.statusrewrites.401': '302' }
  const { traefik, essaim } = await withBoth({ services: { ...services, oauth } }, async () => {
    const { status, headers } = await visit(PAGE)
    const target = new URL(headers.location ?? PAGE)
    return [
      status,
      target.host,
      target.searchParams.get('state')?.endsWith(PAGE),
      headers['set-cookie']?.[0]?.split('=')[0],
    ]
  })
  assert.deepEqual([traefik, essaim], [[302, 'github.com', true, '_oauth2_proxy_csrf'], traefik])
})
