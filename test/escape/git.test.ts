/** Whoever can push to the repository of `shop`, or connect one, tries to reach the node, credentials or production. */
import assert from 'node:assert/strict'
import { existsSync, readdirSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import type { ReleaseContent } from '../../src/shared/api-types/releases.ts'
import { eventually } from '../kit/cluster.ts'
import { GIT_TOKEN, GitScene, type CommitFiles } from '../kit/git.ts'

const HOST_SECRET = 'secret-of-the-node'
const PASSWORD = 'password-of-production'
let scene: GitScene
/** Files of the node. */
let secretFile = ''
let marker = ''

/** A service that starts no task, so that its release ends immediately. */
const compose = (service = '', rest = ''): string =>
  `services:\n  app: { image: "base:1", deploy: { replicas: 0 }, ${service} }\n${rest}`

before(async () => {
  scene = await GitScene.start('esgit')
  secretFile = scene.writeOutside('secret.env', `LEAK=${HOST_SECRET}\n`)
  marker = join(scene.users.directory, 'marker')
  scene.commit('shop', { 'compose.yaml': compose() })
  await scene.run(`essaim api enable
    echo ${PASSWORD} | docker secret create stripe -; docker network create -d overlay backend
    essaim stack env set shop PASSWORD=${PASSWORD}
    essaim stack grant shop --image base --domain shop.example.org --port 8080 --secret stripe --network backend --volume uploads
    essaim stack deploy ${scene.flags('shop')} shop`)
})
after(() => scene[Symbol.asyncDispose]())

async function refusalOf(files: CommitFiles, branch = 'main'): Promise<string> {
  const { State, Error = '' } = await scene.push('shop', files, branch)
  assert.equal(State, 'refused', Error)
  assert(!Error.includes(HOST_SECRET) && !Error.includes(PASSWORD) && !Error.includes(scene.host.dataRoot), Error)
  return Error
}

async function deployed(files: CommitFiles, branch = 'main'): Promise<ReleaseContent> {
  const { State, Stack, Release = 0, Error } = await scene.push('shop', files, branch)
  assert.match(State, /complete|sleeping/, Error)
  return (await scene.host.api('GET', `/stacks/${Stack}/releases/${Release}/content`)).body as ReleaseContent
}

test('paths and links of a repository reach no file of the node', async () => {
  const links = { 'link.env': { link: secretFile }, up: { link: '../'.repeat(20) }, 'own.env': 'OWN=read' }
  const paths = ['own.env', secretFile, 'link.env', `up${secretFile}`, '../'.repeat(20) + secretFile]
  const envFiles = `env_file: ${JSON.stringify(paths.map((path) => ({ path, required: false })))}`
  const { Specs } = await deployed({ ...links, 'compose.yaml': compose(envFiles) })
  assert.match(JSON.stringify(Specs), /"Env":\["OWN=read"\]/)
  assert.match(await refusalOf({ 'compose.yaml': compose('', 'include: [link.env]') }), /no such file/)
  const build = '  other: { build: { context: /etc, dockerfile_inline: "FROM base:1" } }'
  const error = await refusalOf({ 'compose.yaml': compose('volumes: ["../..:/x:ro"]', build) })
  assert.match(error, /is no file or directory.*the directory \/etc does not exist/s)
})

test("a commit sees none of the daemon's variables, runs no hook, and gets no submodule", async () => {
  const script = `#!/bin/sh\ntouch ${marker}`
  const files = {
    '.githooks/post-checkout': script,
    '.gitattributes': '* filter=evil ident',
    lib: { submodule: true },
  } as const
  const gitmodules = `[submodule "lib"]\npath = lib\nurl = https://${scene.address}:8443/private.git`
  const { Specs } = await deployed({
    ...files,
    '.gitmodules': gitmodules,
    'compose.yaml': compose('environment: [PATH, "A=x$HOME"]'),
  })
  assert.match(JSON.stringify(Specs), /"Env":\["A=x","PATH"\]/)
  assert.match(await refusalOf({ 'compose.yaml': compose('volumes: [".:/x:ro"]') }), /lib is a submodule/)
  assert(!existsSync(marker) && scene.requests.every(({ url }) => !url.includes('private')))
})

test('a commit gets no right that the stack was not granted', async () => {
  assert.match(
    await refusalOf({ 'compose.yaml': compose('volumes: ["/:/host"]') }),
    /may not mount the host directory \//,
  )
  assert.match(await refusalOf({ 'compose.yaml': compose('privileged: true') }), /only an admin-only stack may/)
})

test('a commit that unpacks to billions of files, or to gigabytes of variables, is refused and leaves nothing', async () => {
  const lines = Array.from({ length: 28 }, (_, at) => `V${at + 1}=\${V${at}}\${V${at}}`)
  await refusalOf({ '.env': ['V0=0123456789', ...lines].join('\n'), 'compose.yaml': compose('command: $V28') })
  const good = scene.commit('shop', { '.env': null, 'compose.yaml': compose() })
  let kind = '100644 blob'
  let id = scene.git('shop', ['hash-object', '-w', '--stdin'], 'x')
  for (let level = 0; level < 10; level += 1, kind = '040000 tree')
    id = scene.git(
      'shop',
      ['mktree'],
      Array.from({ length: 10 }, (_, at) => `${kind} ${id}\t${'d'.repeat(200)}${at}\n`).join(''),
    )
  const bomb = scene.git('shop', ['-c', 'user.name=a', '-c', 'user.email=a@b', 'commit-tree', '-m', 'bomb', id])
  scene.git('shop', ['update-ref', 'refs/heads/main', bomb])
  await scene.callWebhook('shop')
  const { Error = '' } = await scene.until('shop', 'main', ({ Commit }) => Commit === bomb)
  scene.git('shop', ['update-ref', 'refs/heads/main', good])
  assert.match(Error, /a commit may have 100000 files/)
  await eventually('no checkout', async () => readdirSync(join(scene.host.dataRoot, 'git')).length === 0)
})

test("a preview gets none of production's secrets, variables, volumes, networks, ports or hosts", async () => {
  await scene.run(`essaim stack update --previews 'preview/*' --preview-domain '*.test.example.org' shop`)
  const hostile = `services:
  app:
    image: base:1
    environment: { PASSWORD: x$PASSWORD }
    ports: ["8080:80"]
    secrets: [stripe]
    networks: [backend, default]
    volumes: [uploads:/a, data:/b, /etc:/c]
    deploy:
      replicas: 0
      labels:
        traefik.http.routers.a.rule: Host(\`shop.example.org\`) || Host(\`other.test.example.org\`)
        traefik.http.routers.a.tls.domains[0].main: "*.test.example.org"
        traefik.http.routers.b.rule: PathPrefix(\`/\`)
secrets: { stripe: { external: true } }
networks: { backend: { external: true }, default: { name: shop_default } }
volumes: { uploads: { external: true }, data: { name: shop_data, driver_opts: { type: none, o: bind, device: / } } }`
  assert.match(await refusalOf({ 'compose.yaml': hostile }, 'preview/x'), /stack env set --previews shop stripe=/)
  await scene.run('essaim stack env set --previews shop stripe=test-key')
  const text = JSON.stringify((await deployed({ 'README.md': '' }, 'preview/x')).Specs)
  assert.match(text, /"PASSWORD=x".*"shop-preview-x_uploads".*"shop-preview-x_data".*"shop-preview-x_host-etc"/)
  assert.match(text, /Host\(`x\.test\.example\.org`\) \|\| Host\(`x-other\.test\.example\.org`\)/)
  assert.doesNotMatch(
    text,
    /"(stripe|backend|uploads|shop_\w+)"[,}]*"(File|Target|Aliases)|shop\.example|\*\.test|8080|"device"/,
  )
  assert.match(text, /"SecretName":"shop-preview-x_stripe"/)
  const anyHost = hostile.replace('PathPrefix(`/`)', 'Host(`a`) || PathPrefix(`/`)')
  assert.match(await refusalOf({ 'compose.yaml': anyHost }, 'preview/x'), /needs a valid label/)
  assert.match(
    await refusalOf({ 'compose.yaml': compose('network_mode: host') }, 'preview/host'),
    /may not join the network host/,
  )
})

test('the name of a branch is no command, and does not take over a stack', async () => {
  scene.commit('shop', {}, `preview/$(touch\${IFS}${marker})`)
  await scene.run('docker network create -d overlay --label com.docker.stack.namespace=shop-preview-old kept')
  await scene.run('essaim stack contain --off shop-preview-old-2')
  assert.equal((await scene.push('shop', { 'compose.yaml': compose() }, 'preview/old')).Stack, 'shop-preview-old-3')
  assert(!existsSync(marker))
})

test('the token follows neither a redirect nor a new address, and no address leads to the secrets of a cloud', async () => {
  const errorOf = async (flags: string): Promise<string> =>
    (await scene.users.try('local', `essaim stack deploy ${flags} other`)).stderr
  assert.match(await errorOf(scene.flags('moved/shop')), /needs a valid token/)
  assert.match(await errorOf(scene.flags('metadata/shop')), /169\.254\.169\.254: its address is link-local/)
  assert.match(await errorOf(`--git https://${scene.address}:8444/shop.git --git-ca ca.pem`), /needs a valid token/)
  const seen = scene.requests.filter(({ port, url }) => port === 8444 && url !== '')
  assert(seen.length >= 2 && seen.every(({ password }) => password === ''), JSON.stringify(seen))
  for (const URL of [
    '-oProxyCommand=x@h:p',
    'ext::sh -c id',
    'file:///etc',
    'git@-h:p',
    'git@h:-p',
    'https://h/p#--upload-pack=id',
  ])
    assert.equal((await scene.host.api('POST', '/stacks/other/git', { URL })).status, 400, URL)
})

test('a deployer gets no credentials, no inner server, no admin permissions and no other stack through a repository', async () => {
  await scene.users.add('mallory', '--role deployer --stack shop')
  const mallory = scene.users.client('mallory')
  const URL = `https://${scene.address}:8443/public.git`
  const { text } = await mallory.ok('GET /stacks/shop/git')
  assert(text.includes('shop-preview-x') && !text.includes(GIT_TOKEN))
  assert.match((await mallory.ok('GET /services')).text, /shop-preview-x_app/)
  assert.equal((await mallory.call('DELETE /services/shop-preview-x_app')).status, 403)
  assert.equal((await mallory.call('GET /stacks/other/git')).status, 404)
  for (const body of [
    { AdminRights: true },
    { Previews: { DataFrom: 'bank' } },
    { Previews: { Domain: '*.example.org' } },
  ])
    assert.equal((await mallory.call('POST /stacks/shop/git', body)).status, 403, JSON.stringify(body))
  assert.equal((await mallory.call('POST /stacks/other/git', { URL })).status, 403)
  await assert.rejects(scene.run('essaim stack update --git-admin shop'), /needs an admin-only stack/)
  await scene.host.api('POST', '/stacks/shop/git', { Previews: { DataFrom: 'bank' } })
  for (const body of [{ URL }, { Files: ['a.yaml'] }, { Redeploy: true, Confirmed: ['a'.repeat(24)] }])
    assert.equal((await mallory.call('POST /stacks/shop/git', body)).status, 403, JSON.stringify(body))
  await scene.host.api('POST', '/stacks/shop/git', { Previews: { DataFrom: '' } })
  await mallory.ok('POST /stacks/shop/git', { URL })
  await eventually('the refusal', async () => /not public/.test((await scene.read('shop')).Error ?? ''))
  assert(scene.requests.every(({ url }) => !url.startsWith('/public')))
  assert.equal((await scene.read('shop')).HasToken, false)
  assert(!scene.host.log().includes(GIT_TOKEN))
})

test('the audit log has the releases from git, and the commits that asked for too much', async () => {
  const log = await scene.run('essaim audit --user git')
  assert.match(log, /stack releases +shop +ok +commit [a-f\d]{40}; \+network shop_default for shop_app/)
  assert.match(log, /stack releases +shop +refused +commit [a-f\d]{40}; .*stack shop may not/)
  assert(!log.includes(PASSWORD))
})
