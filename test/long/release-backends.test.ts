/** Releases of php-fpm behind nginx in less usual setups, under load. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { loadImages } from '../apps/images.ts'
import { eventually, TestCluster } from '../kit/cluster.ts'
import { Project } from '../kit/project.ts'
import { TestUsers } from '../kit/users.ts'
import { withVisitors } from '../kit/visitors.ts'

const PAGE = `<?php usleep(200000); if (file_exists('/tmp/broken')) http_response_code(500); else echo 'ok';`
const SOCKET_POOL = `[global]
daemonize=no
[www]
user=www-data
listen=/shared/php.sock
listen.mode=0666
pm=static
pm.max_children=5
`
/** By then, the node has seen all sockets of a task that has just begun to serve. */
const OBSERVED_MS = 5_000

let cluster: TestCluster
let users: TestUsers

before(async () => {
  cluster = await TestCluster.start({ name: 'backends', hosts: ['m1'] })
  users = new TestUsers(cluster, cluster.host('m1'))
  users.timeoutMs = 240_000
  await Promise.all([cluster.formSwarm(['m1']), loadImages(cluster.hosts, 'nginx', 'php')])
  await users.run('local', 'essaim http enable')
})
after(async () => {
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

interface Setup {
  readonly upstream?: string
  /** Both services mount these. */
  readonly volumes?: readonly string[]
  readonly nginx?: object
  readonly php?: object
}

/** Deploys a site. `release` deploys it again with changes, and returns the requests that failed meanwhile. */
async function startSite(name: string, { upstream = 'php:9000', volumes = [], nginx, php }: Setup) {
  const project = new Project(users, 'tiers', name)
  const url = `http://${cluster.host('m1').address}/${name}/`
  const location = `include fastcgi_params; fastcgi_param SCRIPT_FILENAME /index.php; fastcgi_pass ${upstream};`
  project.edit('site.conf', () => `server { listen 80; location / { ${location} } }`)
  project.edit('index.php', () => PAGE)
  project.edit('pool.conf', () => SOCKET_POOL)
  const labels = {
    [`traefik.http.routers.${name}.rule`]: `PathPrefix(\`/${name}/\`)`,
    [`traefik.http.services.${name}.loadbalancer.server.port`]: '80',
  }
  const nginxMounts = [...volumes, './site.conf:/etc/nginx/conf.d/default.conf:ro']
  const phpMounts = [...volumes, './index.php:/index.php:ro', './pool.conf:/pool.conf:ro']
  const deploy = (changes: Setup) => {
    const services = {
      nginx: { image: 'nginx:1', volumes: nginxMounts, depends_on: ['php'], labels, ...nginx, ...changes.nginx },
      php: { image: 'php:8-fpm', volumes: phpMounts, ...php, ...changes.php },
    }
    project.edit('compose.yaml', () => JSON.stringify({ services, volumes: { shared: {} } }))
    return project.run('local', `essaim stack deploy ${name}`)
  }
  await deploy({})
  await eventually('the site', async () => (await cluster.curl(url)) === 'ok')
  await withVisitors(cluster, url, () => delay(OBSERVED_MS))
  return { url, release: async (changes: Setup) => (await withVisitors(cluster, url, () => deploy(changes))).failures }
}

const NEW_VERSION = { environment: { VERSION: '2' } }

test('a server that opens its port for metrics first loses no request', async () => {
  const site = await startSite('metrics', { php: { command: "sh -c 'php -S 0.0.0.0:9394 & sleep 6; exec php-fpm'" } })
  assert.deepEqual(await site.release({ php: NEW_VERSION }), [])
})

test('a server on a Unix socket in a shared volume loses no request', async () => {
  const php = { command: "sh -c 'sleep 2; exec php-fpm -y /pool.conf'" }
  const site = await startSite('socket', { upstream: 'unix:/shared/php.sock', volumes: ['shared:/shared'], php })
  assert.deepEqual(await site.release({ php: NEW_VERSION }), [])
})

test("a pause that fails the proxy's health check loses no request", async () => {
  const check = 'exec 3<>/dev/tcp/127.0.0.1/80; printf "GET / HTTP/1.0\\r\\n\\r\\n" >&3; grep -q "200 OK" <&3'
  const healthcheck = { test: ['CMD', 'bash', '-c', check], interval: '3s', timeout: '3s', start_period: '30s' }
  const site = await startSite('health', { volumes: ['shared:/shared'], nginx: { healthcheck } })
  assert.deepEqual(await site.release({ php: { command: "sh -c 'sleep 20; exec php-fpm'" } }), [])
})

test('the errors of the old server do not fail a fix that also changes the proxy', async () => {
  const site = await startSite('fix', { nginx: { depends_on: [] } })
  await users.run('local', 'essaim exec fix_php touch /tmp/broken')
  await site.release({ nginx: NEW_VERSION, php: { command: "sh -c 'sleep 10; exec php-fpm'" } })
  assert.equal(await cluster.curl(site.url), 'ok')
})
