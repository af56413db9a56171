/** The pure parts of deploying from git: addresses, the hosts of previews, commit statuses and deploy keys. */
// Needs: ssh-keygen
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { GitBranch, GitSource } from '../../../../proto/gen/objects.ts'
import { hasCode } from '../../../../src/shared/base/errors.ts'
import { PreviewHosts } from '../../../../src/stacks/git/project/hosts.ts'
import { listStatusRequests } from '../../../../src/stacks/git/statuses.ts'
import { hostOf, parseRoutes } from '../../../../src/shared/http-routes/index.ts'
import { createDeployKey } from '../../../../src/manager/stacks/git/deploy-key.ts'
import { parseGitAddress } from '../../../../src/shared/syntax/git-address.ts'

const RULE = 'traefik.http.routers.web.rule'

test('an address of a repository names its host, its page and its branch', () => {
  const rows = [
    [
      'https://Git.example.org:3000/a/b.git#release/1.0',
      'git.example.org https://git.example.org:3000/a/b release/1.0',
    ],
    ['git@github.com:a/b.git##12-fix', 'github.com https://github.com/a/b #12-fix'],
    ['git@github.com:a/b.git', 'github.com https://github.com/a/b '],
    ['ssh://git@[::1]:2222/a/b/#main', '[::1] https://[::1]/a/b main'],
  ]
  for (const [text = '', expected] of rows) {
    const { host, webUrl, branch } = parseGitAddress(text)
    assert.equal(`${host} ${webUrl} ${branch}`, expected)
  }
})

test('an address with a password, another protocol or a shell command is refused without being quoted', () => {
  for (const text of [
    'https://a:sesame@h/p',
    'http://h/sesame',
    'git@h:p;sesame',
    'git@h:p#$(sesame)',
    'https://h/p#a:sesame',
  ])
    assert.throws(
      () => parseGitAddress(text),
      (error) => hasCode(error, 'bad-repository') && !error.message.includes('sesame'),
      text,
    )
})

test("a preview's rules get its hosts, and keep everything else", () => {
  const hosts = new PreviewHosts('login', '*.test.org')
  const rows = [
    ['Host(`shop.com`) && PathPrefix(`/Host(a)`)', 'Host(`login.test.org`) && PathPrefix(`/Host(a)`)'],
    ['Host(`api.shop.com`, "API.shop.de")', 'Host(`login-api.test.org`, `login-api2.test.org`)'],
    ['HostRegexp(`^(a|b),c$`) || Host(``)', 'Host(`login.test.org`) || Host(`login.test.org`)'],
    ['Path(`/a`) || Path(`/b`)', 'Host(`login.test.org`) && (Path(`/a`) || Path(`/b`))'],
  ]
  for (const [rule = '', expected] of rows) assert.equal(hosts.rewrite('web', { [RULE]: rule }, [])[RULE], expected)
})

test('a route of a preview keeps the port that the service no longer publishes', () => {
  const labels = new PreviewHosts('a', '*.test.org').rewrite('web', { [RULE]: 'Host(`b`)' }, [8080, 3000])
  assert.equal(labels['traefik.http.services.web.loadbalancer.server.port'], '3000')
})

test('whatever its rule, a preview gets only requests for its own hosts', async () => {
  const matcher = fc.constantFrom('Host', 'host', 'HostRegexp', 'HostHeader', 'Path', 'PathPrefix', 'Method')
  const value = fc.constantFrom(
    '`shop.com`',
    '"shop.com"',
    '`*.test.org`',
    '`b.test.org`',
    '`/`',
    '"/`"',
    '`.*`',
    '`GET`',
  )
  const call = fc
    .tuple(matcher, fc.array(value, { minLength: 1, maxLength: 2 }))
    .map(([name, values]) => `${name}(${values.join()})`)
  const noise = fc.constantFrom('', '', '', '!', '(', ')', ' ')
  const rule = fc.array(fc.tuple(noise, call, noise, fc.constantFrom('&&', '||')), { minLength: 1, maxLength: 4 })
  let accepted = 0
  const property = fc.property(rule, (parts) => {
    try {
      const labels = new PreviewHosts('a', '*.test.org').rewrite(
        'web',
        { [RULE]: parts.flat().slice(0, -1).join('') },
        [80],
      )
      const terms = parseRoutes('web', labels, [80]).routers.flatMap((router) => router.terms)
      for (const term of terms) assert.match(hostOf(term) ?? '', /^a(-\w+)?\.test\.org$/)
      accepted += terms.length
    } catch (error) {
      if (!hasCode(error, 'compose-file')) throw error
    }
  })
  await fc.assert(property, { numRuns: 1_000 })
  assert(accepted > 50)
})

test('a commit status has the format that GitHub and GitLab document', () => {
  const branch = GitBranch.create({
    name: 'main',
    stack: 'shop',
    commit: 'abc',
    outcome: 'failed',
    url: 'https://shop.com',
  })
  const requestsFor = (url: string) =>
    listStatusRequests(GitSource.create({ id: 'shop', url }), branch).map(({ url: { href }, json }) => ({ href, json }))
  const common = { description: 'Has failed in shop', target_url: 'https://shop.com' }
  assert.deepEqual(requestsFor('git@github.com:team/shop.git'), [
    {
      href: 'https://api.github.com/repos/team/shop/statuses/abc',
      json: { state: 'failure', context: 'essaim/shop', ...common },
    },
  ])
  assert.deepEqual(requestsFor('https://gitlab.com/team/web/shop.git'), [
    {
      href: 'https://gitlab.com/api/v4/projects/team%2Fweb%2Fshop/statuses/abc',
      json: { state: 'failed', name: 'essaim/shop', ref: 'main', ...common },
    },
  ])
  assert.equal(
    requestsFor('https://h.org/gitea/team/shop')[0]?.href,
    'https://h.org/gitea/api/v1/repos/team/shop/statuses/abc',
  )
})

test('OpenSSH reads a deploy key, and derives the same public key', (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'deploy-key-'))
  const { privateKey, publicKey } = createDeployKey('shop')
  t.after(() => rmSync(directory, { recursive: true }))
  writeFileSync(join(directory, 'key'), privateKey, { mode: 0o600 })
  assert.equal(
    `${execFileSync('ssh-keygen', ['-y', '-f', join(directory, 'key')], { encoding: 'utf8' }).trim()} shop`,
    publicKey,
  )
})
