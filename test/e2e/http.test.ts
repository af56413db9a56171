/** The HTTP ingress on a cluster: docs/guides/http.md, and typical stacks that were written for Traefik. */
import assert from 'node:assert/strict'
import { existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { writeDemoRootfs } from '../../deploy/quickstart/demo-image.ts'
import { eventually, ROOT, runCommand, TestCluster, type TestHost } from '../kit/cluster.ts'
import { findFilesWith } from '../kit/files-with.ts'
import { commandsOf } from '../kit/page.ts'

const PAGE = join(ROOT, 'docs/guides/http.md')
const PROVIDERS = join(ROOT, 'docs/guides/providers.md')
const STACKS = join(import.meta.dirname, 'stacks')
const COMPOSE = '/usr/local/lib/essaim-tests/cli-plugins/docker-compose'

/** The images of the stacks, with their ports. */
const STAND_INS = {
  'ghost:5': 2_368,
  'mysql:8': 3_306,
  'gitea/gitea:1': 3_000,
  'adminer:5': 8_080,
  'grafana/grafana:12': 3_000,
  'prom/prometheus:3': 9_090,
  'example/api:1': 8_000,
  'example/api:2': 8_000,
}

let cluster: TestCluster
let manager: TestHost
let worker: TestHost
let rootfs: Awaited<ReturnType<typeof writeDemoRootfs>>

before(async () => {
  cluster = await TestCluster.start({ name: 'http', hosts: ['m1', 'w1'] })
  manager = cluster.host('m1')
  worker = cluster.host('w1')
  rootfs = await writeDemoRootfs()
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('essaim/demo:1', [manager])])
  for (const [image, port] of Object.entries(STAND_INS)) await importStandIn(manager, image, port)
})
after(async () => {
  await cluster[Symbol.asyncDispose]()
  rmSync(rootfs.directory, { recursive: true })
})

/** Imports an image that responds with its own name and the visitor's address. */
function importStandIn(host: TestHost, image: string, port: number, ...changes: string[]): Promise<string> {
  const page = `echo '#!/bin/sh'; echo 'echo Content-Type: text/plain; echo; echo ${image} $HTTP_X_FORWARDED_FOR'`
  const script = `{ ${page}; } >/www/cgi-bin/index.cgi; trap exit TERM; httpd -f -p ${port} -h /www & wait`
  const all = [`CMD ${JSON.stringify(['/bin/sh', '-c', script])}`, `EXPOSE ${port}`, ...changes]
  return host.docker('import', ...all.flatMap((change) => ['--change', change]), rootfs.archive, image)
}

const tryEssaim = (line: string) =>
  runCommand(join(ROOT, 'bin/essaim'), ['-H', `unix://${manager.socket}`, ...line.split(' ')])

async function essaim(line: string): Promise<string> {
  const { status, stdout, stderr } = await tryEssaim(line)
  assert.equal(status, 0, `essaim ${line}: ${stdout}${stderr}`)
  return stdout
}

/** Runs the commands below a heading of the page, and returns their output. */
async function follow(heading: string, page = PAGE): Promise<string> {
  let output = ''
  for (const line of commandsOf(page).get(heading) ?? assert.fail(heading)) {
    const [program, ...args] = line.replace('dynamic.yml', join(rootfs.directory, 'dynamic.yml')).split(' ')
    if (program === 'essaim') output += await essaim(args.join(' '))
    else if (program === 'docker') output += await manager.docker(...args)
  }
  return output
}

/** Waits until the hosts respond with a body and a status that match. */
async function expect(url: string, response: RegExp, options: string[] = [], hosts = cluster.hosts): Promise<void> {
  for (const { name, address } of hosts) {
    const flags = ['--insecure', '--connect-to', `::${address}:`, '--write-out', '%{http_code} %{redirect_url}']
    await eventually(`${url} at ${name}`, async () => {
      assert.match(await cluster.curl(url, ...flags, ...options), response)
      return true
    })
  }
}

const deploy = (name: string, file = join(STACKS, `${name}.yml`)) =>
  manager.docker('stack', 'deploy', '--detach', '--resolve-image=never', '-c', file, name)

test('an earlier proxy keeps its port until it is removed, and earlier services get their routes', async () => {
  await manager.docker('service', 'create', '--detach', '--name', 'traefik', '-p', '80:80', 'essaim/demo:1')
  await deploy('api')
  await expect('http://api.test/', /serves client/)
  assert.match(await follow('Turn it on'), /the service traefik publishes port 80 and keeps it/)
  await expect('https://api.test/', /example\/api:1/)
  await expect('http://api.test/', /serves client/)
  await manager.docker('service', 'rm', 'traefik')
  await expect('http://api.test/v2/', /example\/api:2/)
  const refused = await manager.tryDocker('service', 'create', '--detach', '-p', '443:80', 'essaim/demo:1')
  assert.match(refused.stderr, /port '443' is already in use by the HTTP ingress/)
})

test('the commands of the guide to HTTP work as the page says', async () => {
  await follow('Give a service a route')
  const file = join(rootfs.directory, 'shop.yml')
  writeFileSync(file, /```yaml\n(.*?)```/s.exec(readFileSync(PAGE, 'utf8'))![1]!)
  await deploy('shop', file)
  await expect('https://shop.example.org/', /serves client/)
  await expect('https://app.example.org/', /serves client/)
  await expect('http://app.example.org/a', /302 https:\/\/app.example.org\/a$/)
  const seen = await follow('See what happens')
  assert.match(seen, /Nodes: 2 of 2 ready/)
  assert.match(seen, /Host\(`app.example.org`\) +https +web +2\/2 +0\.\d+ +[\d.]+% +<?\d+ms/)
  assert.equal(seen.match(/task +ok +web\.\d.* accepts connections/g)?.length, 2)
  await follow('Read the access log')
  await eventually("the worker's log", async () => {
    await expect('https://app.example.org/missing?secret', /404$/, [], [worker])
    return /w1 +198\.18\.60\.1 +404 .*GET +https:\/\/app.example.org\/missing\n/.test(await essaim('http logs web'))
  })
  const tasks = await manager.docker('service', 'ps', '-q', 'web')
  await essaim('service update --detach --route-rm app.example.org --route-add new.test/cgi-bin=81 web')
  await expect('https://app.example.org/', /404 page not found/)
  assert.match((await tryEssaim('http trace new.test/cgi-bin')).stdout, /task +failed .*refuses connections/)
  assert.equal(await manager.docker('service', 'ps', '-q', 'web'), tasks)
})

test('stacks that were written for Traefik work unchanged', async () => {
  await manager.docker('network', 'create', '--driver', 'overlay', 'traefik-public')
  for (const name of ['blog', 'git', 'monitoring', 'admin']) await deploy(name)
  await expect('https://blog.test/', /ghost:5 198\.18\.60\.1\n200/, ['--header', 'X-Forwarded-For: 192.0.2.1'])
  for (const host of ['blog.test', 'git.test']) await expect(`http://${host}/`, new RegExp(`301 https://${host}/`))
  await expect('https://git.test/', /gitea/)
  for (const host of ['grafana.test', 'charts.test']) await expect(`https://${host}/`, /grafana/)
  await expect('http://prometheus.test/', /prometheus/)
  await expect('https://admin.test/', /503$/, ['--user', 'admin:secret'])
  const status = await essaim('http status')
  assert.match(status, /git_server: label traefik.tcp.routers.ssh.rule is not supported/)
  assert.match(status, /Route admin_app\/admin serves no requests: no secret has users/)
  assert.doesNotMatch(status, /router admin serves no requests/)
  const hash = (await runCommand('openssl', ['passwd', '-apr1', 'other'])).stdout.trim()
  await manager.api('POST', '/secrets/create', { Name: 'users', Data: btoa(`ann:${hash}\n`) })
  await expect('https://admin.test/', /401$/)
  for (const user of ['admin:secret', 'ann:other']) await expect('https://admin.test/', /adminer/, ['--user', user])
  assert.deepEqual(await findFilesWith(hash, join(worker.dataRoot, 'worker')), [])
  const updated = await manager.tryDocker('service', 'update', '-d', '--label-add', 'traefik.typo=1', 'blog_blog')
  assert.match(updated.stderr, /label traefik.typo is not supported/)
  const misplaced = ['--name', 'lost', '--replicas', '0', '--container-label', 'traefik.enable=true', 'essaim/demo:1']
  await manager.docker('service', 'create', '--detach', ...misplaced)
  assert.match(await essaim('http status'), /lost: routing labels have no effect on its containers/)
})

test('while an update has tasks of two images, each node finds the scripts of both', async () => {
  for (const version of ['old', 'new']) {
    const script = `echo ${version} >/www/${version}.js; trap exit TERM; httpd -f -p 80 -h /www & wait`
    await manager.docker(
      'import',
      '--change',
      `CMD ${JSON.stringify(['/bin/sh', '-c', script])}`,
      rootfs.archive,
      `site:${version}`,
    )
  }
  await essaim('service create --name site --replicas 2 --update-delay 1h --route site.test=80 site:old')
  await manager.docker('service', 'update', '--detach', '--image', 'site:new', 'site')
  await expect('https://site.test/new.js', /^new\n200/)
  for (const { address } of cluster.hosts)
    for (const version of ['old', 'old', 'old', 'new', 'new', 'new'])
      assert.match(
        await cluster.curl(`https://site.test/${version}.js`, '--insecure', '--connect-to', `::${address}:`),
        new RegExp(`^${version}`),
      )
  await manager.docker('service', 'rm', 'site')
})

test('the stack of the guide to logins and limits works as the page says', async () => {
  const file = join(rootfs.directory, 'access.yml')
  const [, stack = ''] = /```yaml\n(.*?)```/s.exec(readFileSync(join(ROOT, 'docs/guides/http-access.md'), 'utf8')) ?? []
  writeFileSync(file, stack)
  // The stand-in has no page at the address of the check, so it refuses everybody until the label names another one.
  await importStandIn(manager, 'authelia/authelia:4', 9_091)
  await deploy('office', file)
  await expect('https://wiki.example.org/', /requested URL was not found.*404$/s)
  const address = 'traefik.http.middlewares.login.forwardauth.address=http://login:9091/'
  await manager.docker('service', 'update', '--detach', '--label-add', address, 'office_login')
  await expect('https://wiki.example.org/', /serves client/)
  await expect('https://login.example.org/?[1-30]', /authelia.*Too Many Requests/s)
})

test('a login service without labels is found in its own stack, and not in another one', async () => {
  const stackFile = (services: object): string => {
    writeFileSync(join(rootfs.directory, 'login.yml'), JSON.stringify({ version: '3.8', services }))
    return join(rootfs.directory, 'login.yml')
  }
  const labels = { 'traefik.port': '8000', 'traefik.frontend.rule': 'Host:prod.test' }
  const sso = { image: 'example/api:2' }
  await deploy('trial', stackFile({ sso: { ...sso, deploy: { labels: { 'traefik.port': '8000' } } } }))
  await deploy('prod', stackFile({ sso, app: { image: 'example/api:1', deploy: { labels } } }))
  await expect('http://prod.test/', /example\/api:1/)
  const address = 'traefik.frontend.auth.forward.address=http://sso:8000/'
  await manager.docker('service', 'update', '--detach', '--label-add', address, 'prod_app')
  await eventually('the login service of its stack', async () =>
    /login .*prod_sso.* accepts connections/.test((await tryEssaim('http trace http://prod.test/')).stdout),
  )
  await expect('http://prod.test/', /example\/api:1/)
  await manager.docker('service', 'rm', 'prod_sso')
  await expect('http://prod.test/', /503/)
  await manager.docker('stack', 'rm', 'prod', 'trial')
})

test("a container gets routes from its own labels, and not from its image's", async () => {
  const claims = ['rule="Host(`blog.test`)"', 'priority=999'].map((each) => `LABEL traefik.http.routers.evil.${each}`)
  await importStandIn(worker, 'hostile:1', 8_000, ...claims)
  await worker.docker('run', '--detach', '--name', 'solo', '--label', 'traefik.enable=true', 'hostile:1')
  await expect('http://solo/', /hostile/, [], [worker])
  await expect('https://blog.test/', /ghost/)
  assert.match(await essaim('http ls'), /Host\(`solo`\) +http,https +solo +1\/1/)
  await worker.docker('rm', '--force', 'solo')
  await expect('http://solo/', /404 page not found/)
})

test(
  'the replicas of a Compose service share a route, and their login service needs no labels',
  { skip: !existsSync(COMPOSE) && 'Compose 2 is not there' },
  async () => {
    const labels = ['traefik.enable=true', 'traefik.frontend.auth.forward.address=http://sso:8000/']
    const services = { api: { image: 'example/api:2', scale: 2, labels }, sso: { image: 'example/api:1' } }
    const options = { env: { DOCKER_HOST: `unix://${manager.socket}` }, input: JSON.stringify({ services }) }
    const compose = (line: string) => runCommand(COMPOSE, `-p local -f - ${line}`.split(' '), options)
    assert.partialDeepStrictEqual(await compose('up --detach'), { status: 0 })
    await expect('http://api-local/', /example\/api:2/, [], [manager])
    await eventually('both replicas', async () => /Host\(`api-local`\).* 2\/2/.test(await essaim('http ls')))
    await compose('down --timeout 0')
    await expect('http://api-local/', /404 page not found/, [], [manager])
  },
)

test('a container on an internal network cannot use the proxy to reach other services', async () => {
  const visitFrom = async (name: string, prefix: string, ...flags: string[]): Promise<string> => {
    await worker.docker('network', 'create', '--subnet', `${prefix}.0/24`, ...flags, name)
    const command = `busybox timeout 3 wget -qO- --header 'Host: api.test' ${prefix}.1; true`
    return worker.docker('run', '--rm', '--network', name, 'hostile:1', '/bin/sh', '-c', command)
  }
  assert.match(await visitFrom('open', '198.19.1'), /example\/api:1/)
  assert.equal(await visitFrom('closed', '198.19.2', '--internal'), '')
})

test('moving from Traefik works as the guide says', async () => {
  const page = join(ROOT, 'docs/guides/from-traefik.md')
  const example = /```yaml\n(.*?)```/s.exec(readFileSync(page, 'utf8'))![1]!
  // The machine outside is the published port of a service here, and the office is the visitor.
  const file = example.replace('192.0.2.10', manager.address).replace('192.0.2.0/24', '198.18.60.1')
  writeFileSync(join(rootfs.directory, 'dynamic.yml'), file)
  const create = (name: string, ...more: string[]) =>
    manager.docker('service', 'create', '--detach', '--name', name, ...more)
  const flags = [
    '--entrypoints.public.address=:443',
    '--entrypoints.public.http.middlewares=mark@docker',
    '--providers.swarm.exposedByDefault=false',
    '--api',
  ]
  const mark = '--label=traefik.http.middlewares.mark.headers.customResponseHeaders.X-Mark=imported'
  await create('traefik', '--replicas=0', mark, 'essaim/demo:1', ...flags)
  await create('nas', '--publish', '5000:80', 'essaim/demo:1')
  await essaim('service update --detach --route-add own.test=80 nas')
  await manager.docker(
    'service',
    'update',
    '--detach',
    '--label-add=traefik.http.routers.admin.middlewares=office@file',
    'admin_app',
  )
  await expect('https://admin.test/', /503$/)
  await eventually('the advice', async () => /office@file.*essaim http import/.test(await essaim('http status')))
  assert.match(
    await follow("Import Traefik's configuration", page),
    /entrypoint\/public +works\n.*router\/nas +works\n/s,
  )
  await expect('https://nas.example.org/', /x-mark: imported.*serves client/s, ['--include'])
  assert.match(await follow('Check the routes', page), /responds with 403 to clients outside 198\.18\.60\.1/)
  await follow('Remove Traefik', page)
  await expect('https://admin.test/', /x-mark: imported.*adminer/s, ['--include'])
  await expect('https://own.test/', /serves client/)
  writeFileSync(
    join(rootfs.directory, 'plugin.toml'),
    '[http.middlewares.office.plugin.bouncer]\nenabled = true\n[tracing]\n',
  )
  const partly = await tryEssaim(`http import ${join(rootfs.directory, 'plugin.toml')}`)
  assert.equal(partly.status, 1)
  assert.match(partly.stderr, /middleware\/office: its routes respond with 503.*tracing is not imported/s)
  await expect('https://nas.example.org/', /503$/)
  assert.match(await follow('Change or remove imported items', page), /middleware\/office +refuses requests/)
  await expect('https://nas.example.org/', /404 page not found/)
  assert.match((await tryEssaim('http imported rm router/nas')).stderr, /router\/nas was not imported/)
  await essaim(`http imported rm ${(await essaim('http imported ls -q')).trim().replaceAll('\n', ' ')}`)
  assert.equal(await essaim('http imported ls -q'), '')
})

test('the proxy serves while essaimd is away, and gets changes when it is back', async () => {
  await worker.killDaemon('SIGKILL')
  await expect('https://prometheus.test/', /prometheus/, [], [worker])
  await manager.docker('stack', 'rm', 'monitoring')
  await worker.startDaemon()
  await expect('https://prometheus.test/', /404 page not found/)
})

test('settings are checked, and survive "docker swarm update"', async () => {
  assert.match((await tryEssaim('http enable --http-port 443')).stderr, /HttpPort and HttpsPort must differ/)
  assert.match(
    (await tryEssaim('http enable --trusted-proxy cdn')).stderr,
    /must be IP addresses, subnets or "cloudflare"/,
  )
  assert.match(await essaim('http enable --trusted-proxy cloudflare'), /Trusted proxies: cloudflare\n/)
  assert.equal((await manager.api('POST', '/http/enable', { HttpsPort: 70_000 })).status, 400)
  assert.match(await follow('Trust another proxy', PROVIDERS), /Trusted proxies: 192.0.2.0\/24/)
  await essaim('http enable --https-port 8443 --trusted-proxy 198.18.60.1')
  await manager.docker('swarm', 'update', '--task-history-limit', '3')
  await expect('https://blog.test:8443/', /ghost:5 192\.0\.2\.1\n/, ['--header', 'X-Forwarded-For: 192.0.2.1'])
})

test("a container cannot send the PROXY protocol, even with the balancer's address", async () => {
  assert.match((await tryEssaim(`http enable --proxy-protocol-from ${worker.address}`)).stderr, /must not name a node/)
  const flags = '--proxy-protocol-from 203.0.113.7 --proxy-protocol-from 198.18.60.1'
  assert.match(await essaim(`http enable ${flags}`), /PROXY protocol from: 203.0.113.7, 198.18.60.1/)
  await expect('http://any.test/.well-known/essaim/health', /^ok/, ['--haproxy-protocol'])
  const request = String.raw`PROXY TCP4 192.0.2.9 192.0.2.1 1 80\r\nGET /.well-known/essaim/health HTTP/1.0\r\n\r\n`
  const script = `for node in ${manager.address} ${worker.address}; do { printf '${request}'; sleep 1; } | nc -w 3 $node 80 2>&1; done`
  await manager.docker('network', 'create', '--driver=overlay', '--attachable', '--subnet=203.0.113.0/24', 'twin')
  const output = await manager.docker(
    'run',
    '--rm',
    '--network=twin',
    '--ip=203.0.113.7',
    'essaim/demo:1',
    'sh',
    '-c',
    script,
  )
  await essaim('http enable --proxy-protocol-from=')
  assert.match(output, /^nc: timed out\nHTTP\S+ 400/)
})

test('the proxy ends when its node leaves, and when it is turned off', async () => {
  const isClosed = ({ address }: TestHost) =>
    cluster.curl(`http://${address}/`).then(
      () => false,
      () => true,
    )
  await worker.docker('swarm', 'leave')
  await eventually("the worker's proxy to end", () => isClosed(worker))
  await follow('Turn it off')
  await eventually("the manager's proxy to end", () => isClosed(manager))
})
