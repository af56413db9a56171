/**
 * Exports a contained stack with PostgreSQL and uploads, and runs the result with Docker Compose on a real dockerd. The
 * same cluster then makes support bundles, which must have none of its secrets.
 */
import assert from 'node:assert/strict'
import { existsSync, readFileSync, renameSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { loadImages } from '../apps/images.ts'
import { eventually, PRODUCT, TestCluster, type TestHost } from '../kit/cluster.ts'
import { assertContained } from '../kit/contained.ts'
import { COMPOSE, composeIsMissing } from '../kit/docker-compose.ts'
import { dockerVolume, startDockerd } from '../kit/docker-hosts.ts'
import { Shell } from '../kit/shell.ts'
import { TestUsers } from '../kit/users.ts'

const PLANTED = {
  secret: 'planted-secret-Vq8m$Zt41',
  variable: 'planted-variable-Lx7bQe25',
  environment: 'planted-environment-Hd5cJy93',
  config: 'planted-config-Tn3kWs18',
  output: 'planted-output-Bf6rUa52',
  registry: 'planted-registry-Rk2wXn67',
  alert: 'planted-alert-Gc9pMe34',
  mount: 'planted-mount-Yd4hKo71',
}

const PROJECT = `services:
  db:
    image: postgres:15
    environment: { POSTGRES_PASSWORD_FILE: /run/secrets/password }
    secrets: [password]
    healthcheck: { test: [CMD, pg_isready, -h, 127.0.0.1], interval: 2s, retries: 100 }
    deploy: { placement: { constraints: [node.hostname == m1] }, update_config: { monitor: 1ms } }
  web:
    build: { context: site, dockerfile_inline: "FROM base:1\\nRUN busybox --install -s /bin\\nCOPY built.txt /www/" }
    command: [sh, -c, "echo planted-output-$$(echo Bf6rUa52); exec httpd -f -p 8080 -h /www"]
    user: "1000"
    healthcheck: { disable: true }
    stop_signal: SIGKILL
    environment: { KEY: "\${KEY}", PRICE: "$$5", PLAIN: ${PLANTED.environment} }
    configs: [{ source: settings, target: /settings }]
    volumes: ["uploads:/www/uploads", "cache:/cache", "./data/site:/data", "./motd:/etc/motd:ro", "./static:/www/static:ro"]
    ports: ["8080:8080"]
    depends_on: { db: { condition: service_healthy }, migrate: { condition: service_completed_successfully } }
    deploy: { placement: { constraints: [node.hostname == w1] }, update_config: { monitor: 1ms } }
  migrate: { image: "base:1", command: ["true"] }
volumes: { uploads: {}, cache: {} }
secrets: { password: { file: password } }
configs: { settings: { content: ${PLANTED.config} } }`

const UPLOAD = `cd /www/uploads; echo photo >'ä b.jpg'; ln 'ä b.jpg' twin; ln -s /etc/shadow link; mkdir -m 2750 empty
  head -c 3000000 /dev/urandom >large; chown -h 1000:33 . *; chmod 750 .; echo cached >/cache/entry
  cd /data; echo row >rows; chown 33:4 . rows; chmod 640 rows; touch tool; chmod 4755 tool`
const DESCRIBE = `cd /www/uploads; stat -c '%N %F %u:%g %a %Y' . *; stat -c %h twin; md5sum large
  cat /cache/entry /etc/motd /settings; ls -A /www/static; echo $KEY $PRICE; stat -c '%u:%g %a %s' /data/rows; stat -c %u:%g /data`

let cluster: TestCluster
let users: TestUsers
let m1: TestHost, m2: TestHost, w1: TestHost

const admin = (script: string): Promise<string> => users.run('local', script)

before(async () => {
  cluster = await TestCluster.start({ name: 'e2exit', hosts: ['m1', 'm2', 'w1'], flags: ['--log-level', 'debug'] })
  ;[m1, m2, w1] = cluster.hosts as [TestHost, TestHost, TestHost]
  users = new TestUsers(cluster, m1)
  users.timeoutMs = 400_000
  await Promise.all([cluster.formSwarm(['m1', 'm2']), loadImages([m1], 'postgres')])
  await cluster.importDemoImage('base:1', [m1])
  users.write('compose.yaml', PROJECT)
  users.write('password', PLANTED.secret)
  await admin(`mkdir site static; echo built >site/built.txt; echo style >static/a.css; echo welcome >motd
    essaim api enable
    essaim stack env set shop KEY=${PLANTED.variable}
    essaim stack deploy shop`)
})
after(async () => {
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

test("a deployment without the secret's file keeps the secret", async () => {
  const output = await admin('rm password; essaim stack deploy shop 2>&1')
  assert.match(output, /the secret shop_password keeps its content/)
  assert.equal(await m1.docker('exec', 'shop_db.1', 'cat', '/run/secrets/password'), PLANTED.secret)
})

test('an exported stack runs with Compose, with its data, secrets and images', { skip: composeIsMissing }, async () => {
  await assertContained(cluster, 'shop_db')
  await assertContained(cluster, 'shop_web')
  await m1.docker(
    'exec',
    'shop_db.1',
    'psql',
    '-U',
    'postgres',
    '-c',
    'create table t as select generate_series(1, 999)',
  )
  await m1.docker('exec', '--user', '0', 'shop_web.1', 'sh', '-ec', UPLOAD)
  const expected = await m1.docker('exec', 'shop_web.1', 'sh', '-ec', DESCRIBE)
  await m1.docker('service', 'scale', '--detach', 'shop_web=0')
  assert.match(await admin('essaim stack export --output out shop'), /^ +sh load\.sh$/m)
  // Docker reads a mount as a line of CSV.
  const directory = join(users.directory, 'shop, "old"')
  renameSync(join(users.directory, 'out'), directory)
  assert.equal(statSync(directory).mode & 0o777, 0o700)
  assert.match(readFileSync(join(directory, 'compose.yaml'), 'utf8'), /db:\s+condition: "service_healthy"/)

  const docker = await startDockerd(cluster, await cluster.network.addHost('docker', 21))
  const onDocker = (script: string) =>
    users.try('local', `cd 'shop, "old"'; export DOCKER_HOST=unix://${docker.socket}\n${script}`)
  const succeed = async (script: string): Promise<string> => {
    const { status, stdout, stderr } = await onDocker(script)
    assert.equal(status, 0, stderr)
    return stdout.trim()
  }
  assert.match((await onDocker(`${COMPOSE} up --detach`)).stderr, /external volume .* not found/)
  await succeed(`sh load.sh; ${COMPOSE} up --detach`)
  const running = await docker.docker('ps', '--all', '--format', '{{.Names}}')
  assert.deepEqual(running.split('\n').sort(), ['shop-db-1', 'shop-web-1'])
  assert.equal(await docker.docker('exec', 'shop-web-1', 'sh', '-ec', DESCRIBE), expected)
  assert.equal(readFileSync(join(directory, 'data/site/rows'), 'utf8'), 'row\n')
  assert.equal(statSync(join(directory, 'data/site/tool')).mode & 0o7777, 0o755)
  const query = `PGPASSWORD=$(cat /run/secrets/password) psql -h shop_db -U postgres -Atc 'select count(*) from t'`
  assert.equal(await docker.docker('exec', 'shop-db-1', 'sh', '-c', query), '999')
  assert.equal(await eventually('the page', () => cluster.curl(`http://${docker.address}:8080/built.txt`)), 'built')

  await docker.docker('exec', 'shop-web-1', 'sh', '-c', 'echo newer >/www/uploads/twin')
  assert.match((await onDocker('sh load.sh')).stderr, /The volume \S+ exists already/)
  assert.equal(readFileSync(join(dockerVolume(docker, 'shop_uploads'), 'twin'), 'utf8'), 'newer\n')

  // A load that fails must leave no volume on which Compose would start.
  await succeed(`${COMPOSE} down; docker volume rm $(docker volume ls --quiet)
    truncate --size 1000 volumes/2.tar.gz; sed -i '/^load_image /d' load.sh`)
  assert.match((await onDocker('sh load.sh')).stderr, /The directory data exists already/)
  await succeed('rm -r data')
  assert.notEqual((await onDocker('sh load.sh')).status, 0)
  assert.equal(await docker.docker('volume', 'ls', '--quiet'), '')
  assert.ok(!existsSync(join(directory, 'data')))
})

test('only an admin exports a stack, into a new directory, and the audit log records it', async () => {
  await users.add('dev', '--role deployer --stack shop')
  const refused = await users.try('dev', 'essaim stack export --output stolen shop')
  assert.match(refused.stderr, /admin/)
  assert.ok(!existsSync(join(users.directory, 'stolen')))
  assert.match((await users.try('local', 'essaim stack export --output site shop')).stderr, /exists already/)
  assert.ok(existsSync(join(users.directory, 'site/built.txt')))
  const audit = await admin('essaim audit --format "{{.User}} {{.Action}} {{.Object}} {{.Result}}"')
  assert.match(audit, /^local stack export shop ok$/m)
  assert.match(audit, /^dev stack export shop refused$/m)
})

test('status mentions a due reboot and an old build, and keeps its exit status', async () => {
  const earlier = await users.try('local', 'essaim status')
  assert.doesNotMatch(earlier.stderr, /reboot/)
  const facts = join(w1.host.stateDir, 'build.json')
  writeFileSync(facts, JSON.stringify({ commit: 'abc1234', builtAt: '2020-01-01T00:00:00Z' }))
  await w1.host.run(['mount', '--bind', facts, join(PRODUCT, 'dist/build.json')])
  await w1.host.run(['touch', '/run/reboot-required'])
  await w1.killDaemon('SIGTERM')
  await w1.startDaemon()
  await eventually('the reminder', async () => {
    const { stdout, stderr, status } = await users.try('local', 'essaim status')
    assert.match(stderr, /^A reboot is due on w1: .* Essaim on .*w1 is more than half a year old/)
    assert.deepEqual({ stdout, status }, { stdout: earlier.stdout, status: earlier.status })
    return true
  })
})

/** Makes the daemons handle each kind of secret, and fail with it. Returns the keys that the cluster has made. */
async function plantSecrets(): Promise<readonly string[]> {
  const login = Buffer.from(`user:${PLANTED.registry}`).toString('base64')
  const create = 'docker service create --detach --no-resolve-image --restart-condition none'
  const share = `src=share,dst=/s,volume-opt=type=cifs,volume-opt=device=//127.0.0.1/s,volume-opt=o=password=${PLANTED.mount}`
  await admin(`mkdir login; echo '{"auths":{"127.0.0.1:1":{"auth":"${login}"}}}' >login/config.json
    DOCKER_CONFIG=login ${create} --name private --with-registry-auth 127.0.0.1:1/private:1
    ${create} --name share --mount ${share} base:1
    ${create} --name typo --entrypoint '${PLANTED.secret}' base:1
    essaim alert add --name hook http://127.0.0.1:1/${PLANTED.alert}
    essaim alert test || true`)
  await eventually('the tasks to fail', async () => {
    const errors = await m1.docker('service', 'ps', '--format', '{{.Error}}', 'private', 'share', 'typo')
    return errors.split('\n').filter(Boolean).length >= 3
  })
  const tokens = await admin('docker swarm join-token -q worker; docker swarm join-token -q manager')
  // The daemons should log none of these. So this stands in for a bug, or for a program that prints one.
  const leak = [PLANTED.secret, PLANTED.variable, PLANTED.environment, tokens, `{"password":"${PLANTED.registry}"}`]
  for (const file of [w1.logFile, join(m1.dataRoot, 'manager.log')])
    writeFileSync(file, `${JSON.stringify({ msg: 'a leak', error: leak.join(' ') })}\n`, { flag: 'a' })
  return [login, ...tokens.split('\n').map((token) => token.split('-').at(-1)!)]
}

test('a support bundle has the nodes that respond and no secrets, also without a majority', async () => {
  const secrets = [...Object.values(PLANTED), ...(await plantSecrets())]
  const check = (bundle: string, nodes: readonly string[]): void => {
    for (const node of nodes) {
      assert.match(bundle, new RegExp(String.raw`= ${node} .*: versions =+\nEssaim \d`))
      assert.match(bundle, new RegExp(String.raw`= ${node} .*: checks =+\nfit `))
      assert.match(bundle, new RegExp(String.raw`= ${node} .*: log of essaimd =+\n\{"level"`))
    }
    assert.match(bundle, /= history =+\n[^=]*release 1/i)
    assert.equal(bundle.match(/"a leak"/g)?.length, 2)
    assert.match(bundle, /stopping; containers keep running/)
    assert.deepEqual(
      bundle.split('\n').filter((line) => secrets.some((secret) => line.includes(secret))),
      [],
    )
  }
  check(await admin('essaim system support-bundle'), ['m1', 'm2', 'w1'])
  assert.match((await users.try('dev', 'essaim system support-bundle')).stderr, /admin/)

  await m2.host.kill()
  await eventually('the loss of the majority', async () =>
    (await users.try('local', 'essaim status --format "{{.Kind}}"')).stdout.includes('no-majority'),
  )
  const bundle = await admin('essaim system support-bundle')
  check(bundle, ['m1', 'w1'])
  assert.match(bundle, /= status =+\n.*(majority|leader)/)
  assert.match(bundle, /= m2 .*: no response =/)

  using onWorker = new Shell(w1)
  assert.match(await onWorker.run('essaim system support-bundle'), /only this node[^]*= w1: log of essaimd/)
})
