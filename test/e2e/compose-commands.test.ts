/**
 * Runs the same scripts with Docker Compose on dockerd, and with `essaim compose`. Essaim's user is a deployer on
 * another machine, and the tasks run on a worker. Standard output and the exit status must be the same.
 */
// Needs: dockerd git
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { after, before, describe, test } from 'node:test'
import { eventually, TestCluster, type CommandResult, type TestHost } from '../kit/cluster.ts'
import { COMPOSE, composeIsMissing } from '../kit/docker-compose.ts'
import { startDockerd } from '../kit/docker-hosts.ts'
import { TestUsers } from '../kit/users.ts'

const SERVER = `trap "exit 0" TERM; trap "echo reloaded" HUP; echo start >>/starts; echo one; echo two
  httpd -h /www; while :; do sleep 1000 & wait; done`
const DEPLOY = { update_config: { monitor: '1ms' } }
const QUICK = { image: 'base:1', command: ['sh', '-c', SERVER], restart: 'always', deploy: DEPLOY }
const SHOP = {
  services: {
    db: {
      ...QUICK,
      volumes: ['data:/data', './db.conf:/etc/db.conf:ro', './generated:/generated'],
      ports: ['8080:80'],
      healthcheck: { test: 'wget -qO- 127.0.0.1', interval: '1s' },
    },
    web: { ...QUICK, depends_on: ['db'], deploy: { ...DEPLOY, replicas: 2 } },
    console: { ...QUICK, tty: true, container_name: 'terminal', volumes: ['./settings:/settings'] },
    setup: { image: 'base:1', command: ['sh', '-c', 'printf "%040000d\\nno line feed" 7 >&2'] },
    tool: { ...QUICK, profiles: ['tools'] },
  },
  volumes: { data: {} },
}
const STATES = "compose ps -a --format '{{.Name}} {{.State}} {{.ExitCode}}'"

let cluster: TestCluster
let dockerd: TestHost
let users: TestUsers

/** In the scripts, `compose` stands for either command. So does `$COMPOSE`, where a function cannot be used. */
const toScript = (command: string, script: string): string =>
  `export COMPOSE='${command}'; compose() { $COMPOSE "$@"; }; cd Shop\n${script}`
const withEssaim = (script: string, user = 'dev'): Promise<CommandResult> =>
  users.try(user, toScript('essaim compose', script))
const withCompose = (script: string): Promise<CommandResult> =>
  users.try('local', toScript(COMPOSE, `export DOCKER_HOST=unix://${dockerd.socket}\n${script}`))

/** Returns the common output. */
async function assertSame(script: string, status = 0): Promise<string> {
  const [control, actual] = await Promise.all([withCompose(script), withEssaim(script)])
  assert.equal(control.status, status, `Compose: ${script}: ${control.stderr}`)
  assert.equal(actual.status, status, `${script}: ${actual.stderr}`)
  // Compose 2.26 erases the line before each log line, even in a pipe.
  const expected = control.stdout.replaceAll('\x1b[2K', '')
  assert.deepEqual({ script, stdout: actual.stdout }, { script, stdout: expected })
  return actual.stdout.trim()
}

async function untilBothSucceed(script: string): Promise<void> {
  for (const run of [withCompose, withEssaim]) await eventually(script, async () => (await run(script)).status === 0)
}

async function setUp(): Promise<void> {
  cluster = await TestCluster.start({ name: 'e2cocm', hosts: ['m1', 'w1'] })
  dockerd = await startDockerd(cluster, await cluster.network.addHost('compose', 21))
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('base:1', [...cluster.hosts, dockerd])])
  users = new TestUsers(cluster, cluster.host('m1'))
  await users.run('local', 'essaim api enable; docker node update --availability pause m1; mkdir -p Shop/settings')
  users.write('Shop/compose.yaml', JSON.stringify(SHOP))
  users.write('Shop/db.conf', 'first')
  users.write('Shop/settings/app.ini', 'first')
  const results = await Promise.all([
    withCompose('compose up -d'),
    withEssaim('essaim stack deploy --untracked copy shop', 'local'),
  ])
  for (const { status, stderr } of results) assert.equal(status, 0, stderr)
  await users.add('dev', '--role deployer --stack shop --stack second', '--image base --port 8080')
  await users.add('guest', '--role viewer --stack shop')
  await untilBothSucceed('compose ps db | grep -F "(healthy)"; compose ps -a setup | grep Exited')
}

describe('essaim compose', { skip: composeIsMissing }, () => {
  before(setUp)
  after(async () => {
    users[Symbol.dispose]()
    await cluster[Symbol.asyncDispose]()
  })

  test('ps prints the names, states and ids that scripts use', async () => {
    assert.match(await assertSame(STATES), /^shop-web-2 running 0$/m)
    await assertSame('compose ps | head -1 | xargs; compose ps --services; compose ps --services --status exited')
    await assertSame("compose ps --format '{{.Service}} {{.Image}} {{.Command}} {{.Health}}' db web")
    await assertSame(`compose ps --format json db | grep -o -e '"ExitCode":0' -e '{"URL":"0.0.0.0"[^}]*}'`)
    await assertSame('docker exec $(compose ps -q db) cat /etc/db.conf; compose ps -q | wc -c; compose ps -q tool')
    await assertSame('compose ps nothing', 1)
  })

  test('exec passes its flags, and returns the status of the command', async () => {
    await assertSame(`compose exec -T -u 33 -w /tmp -e A=1 db sh -c 'id -u; pwd; echo $A; echo no >&2; exit 7'`, 7)
    await assertSame('compose exec --index 2 web sh -c "echo 2 >/second"; docker exec shop-web-2 cat /second')
    await assertSame('compose exec web cat /second', 1)
    for (const target of ['--index 3 web', 'setup', 'tool', 'nothing'])
      await assertSame(`compose exec ${target} true`, 1)
  })

  test('exec pipes a large binary dump in and out, and leaves input unread if the command does', async () => {
    users.write('dump', randomBytes(16 * 2 ** 20))
    await assertSame(`compose exec db sh -c 'cat >/data/dump' <../dump; compose exec db cat /data/dump | cmp - ../dump`)
    await assertSame('cat ../dump | compose exec -T db cat | cmp - ../dump')
    assert.equal((await withEssaim('yes | compose exec db sh -c "head -1"')).stdout, 'y\n')
  })

  test('exec allocates a terminal only at a terminal, and not for a redirected dump', async () => {
    const atTerminal = (line: string): string => `script -qec '${line}' /dev/null >/dev/null`
    await assertSame(atTerminal('$COMPOSE exec db sh -c "test -t 1"'))
    await assertSame(atTerminal('$COMPOSE exec -T db sh -c "test -t 1"'), 1)
    await assertSame(atTerminal('$COMPOSE exec db sh -c "test -t 1" >/dev/null'), 1)
  })

  test('logs has the same prefixes, and counts --tail for each container', async () => {
    assert.equal(await assertSame('compose logs db'), 'db-1  | one\ndb-1  | two')
    await assertSame('compose logs --tail 1 web | sort; compose logs --index 2 web; compose logs console')
    await assertSame('compose logs --no-log-prefix setup | grep -o "0*07" | cksum; compose logs --until 2020-01-01 db')
    await assertSame('compose logs -t db | tr 013-9 2')
    await assertSame('compose logs nothing', 1)
    // Compose 2.26 loses this line.
    assert.match((await withEssaim('compose logs setup')).stdout, /7\nsetup-1 {2}\| no line feed\n$/)
  })

  test('logs --follow shows each line once, and kill --signal reloads a server', async () => {
    const output = await assertSame(`log=$(mktemp -p ..); $COMPOSE logs -f db >$log &
      until grep -q two $log; do sleep 0.1; done
      compose kill -s HUP db
      until grep -q reloaded $log; do sleep 0.1; done
      cat $log; kill $!; compose ps --services db`)
    assert.equal(output, 'db-1  | one\ndb-1  | two\ndb-1  | reloaded\ndb')
  })

  test('stop, kill, start and restart keep the containers', async () => {
    await assertSame(`compose stop tool; compose stop -t 30 web; compose kill db; ${STATES}`)
    await assertSame('compose logs --tail 1 db; compose exec db true', 1)
    await assertSame(`compose start web; ${STATES}`)
    await untilBothSucceed('test $(compose exec db cat /starts | wc -l) = 2')
    await assertSame('compose restart db')
    await untilBothSucceed('test $(compose exec db cat /starts | wc -l) = 3')
    await assertSame('compose stop nothing', 1)
    // Compose starts nothing either, but exits with 0.
    assert.equal((await withEssaim('compose start tool')).status, 1)
  })

  test('config lists the same objects', async () => {
    await assertSame('for list in services volumes profiles images; do compose config --$list | sort -u; done')
    await assertSame('compose --profile tools config --services | sort; compose config web | grep -c image:')
    await assertSame('compose config -q; compose config | head -1')
    await assertSame('echo "services: 1" | compose -f - config -q || echo refused')
  })

  test('restart names the cluster, and warns about local edits of the restarted services', async () => {
    assert.match(
      (await withEssaim('compose restart db')).stderr,
      /^Stack shop on dev \(tcp:\S+\)\nRestarted shop_db\n$/,
    )
    const edited = await withEssaim('echo second >db.conf; compose restart db')
    assert.equal(edited.status, 0)
    assert.match(edited.stderr, /local files differ.*\n {2}shop_db: /)
    const copied = await withEssaim('echo second >settings/app.ini; compose restart console')
    assert.match(copied.stderr, /\.\/settings do not reach .* cp FILE console:\/settings/)
    assert.doesNotMatch(copied.stderr, /shop_db/)
    const added = await withEssaim('mkdir -p generated; echo edited >generated/app.ini; compose restart db')
    assert.match(added.stderr, /essaim compose cp[^]*app\.ini/)
  })

  test('exec and kill warn about local edits too, and keep their output and exit status', async () => {
    await withEssaim('rm -r generated')
    const checked = await withEssaim(`compose exec db sh -c 'cat /etc/db.conf; exit 3'`)
    assert.deepEqual([checked.status, checked.stdout], [3, 'first'])
    assert.match(checked.stderr, /local files differ.*\n {2}shop_db: /)
    assert.match((await withEssaim('compose kill -s CONT db')).stderr, /Sent CONT[^]*local files differ/)
    assert.equal((await withEssaim('compose exec web true; compose exec console true')).stderr, '')
  })

  test('a second checkout is a project of its own, and is the same project under the name of the stack', async () => {
    const own = await withEssaim('cp -r . ../second; cd ../second; compose ps -q')
    assert.deepEqual([own.status, own.stdout], [0, ''], own.stderr)
    const named = await withEssaim(`cd ../second
      echo COMPOSE_PROJECT_NAME=shop >.env; compose stop tool; cd /; compose -p shop ps --services db`)
    assert.equal(named.stdout, 'db\n', named.stderr)
  })

  test('another project with the same name stops the stack only with consent', async () => {
    users.write('other.yaml', JSON.stringify({ name: 'shop', services: { wiki: { image: 'wiki' }, db: QUICK } }))
    const refused = await withEssaim('compose -f ../other.yaml stop')
    assert.equal(refused.status, 1)
    assert.match(refused.stderr, /belong to another project[^]*"-p shop"/)
    await withEssaim(`echo y | script -qec '$COMPOSE -f ../other.yaml stop web' /dev/null`)
    assert.equal((await withEssaim('compose ps --services')).stdout, 'db\nconsole\n')
  })

  test('a viewer can list containers and read logs, but not enter or signal them', async () => {
    const { stdout } = await withEssaim('compose ps -a; compose logs db', 'guest')
    assert.match(stdout, /shop-db-1 .* Up [^]*shop-web-1 .* Exited \(0\)[^]*db-1 {2}\| one/)
    for (const command of ['exec db true', '-p shop kill db', '-p shop kill -s HUP db'])
      assert.equal((await withEssaim(`compose ${command}`, 'guest')).status, 1, command)
  })

  test('the names and images of its services do not make a stack the local project, or another one', async () => {
    const toFile = (name: string, image: string): string => JSON.stringify({ name, services: { forum: { image } } })
    users.write('stock.yaml', JSON.stringify({ version: '3.8', services: { forum: { image: 'base:1' } } }))
    await users.run('local', 'docker stack deploy --resolve-image never -c stock.yaml stock')
    const run = (file: string, command: string) => withEssaim(`echo '${file}' | compose -f - ${command}`, 'local')
    assert.equal((await run(toFile('clone', 'base:1'), 'ps')).status, 0)
    assert.match((await run(toFile('stock', 'other'), 'kill')).stderr, /Stopped stock_forum/)
  })

  test('restart notices edits of code, secrets and tracked files, and logs follows their release', async () => {
    const app = { ...QUICK, image: undefined, build: '.', secrets: ['key'], volumes: ['./conf:/conf'] }
    users.write('built.yaml', JSON.stringify({ services: { app }, secrets: { key: { file: 'key' } } }))
    const run = (script: string) => users.run('local', `mkdir -p built/conf; cd built\n${script}`)
    await run(`cp ../built.yaml compose.yaml; printf 'FROM base:1\nCOPY code /' >Dockerfile
      echo 1 | tee code key conf/app.ini; git init -q; git add .; essaim compose up -d`)
    assert.doesNotMatch(await run('essaim compose restart 2>&1'), /WARNING/)
    for (const file of ['code', 'key', 'conf/app.ini']) {
      const output = await run(`echo 2 >${file}; essaim compose restart 2>&1; echo 1 >${file}`)
      assert.match(output, /local files differ/, `${file}: ${output}`)
    }
    await run(`essaim compose logs -f >../followed &
      until grep -q two ../followed; do sleep 0.1; done
      sed -i 's/echo two/echo three/' compose.yaml; essaim compose up -d
      until grep -q '^app-1  | three' ../followed; do sleep 0.1; done; kill $!`)
    assert.equal(await run('essaim compose logs'), 'app-1  | one\napp-1  | three')
  })

  test('a command without service names leaves the services of inactive profiles alone', async () => {
    const quick = { ...QUICK, stop_grace_period: '1s' }
    const services = { site: quick, admin: { ...quick, profiles: ['tools'] } }
    users.write('profiles.yaml', JSON.stringify({ name: 'second', services }))
    users.write('profiles.env', 'COMPOSE_PROFILES=tools')
    const listRunningAfter = (...commands: readonly string[]): Promise<string> => {
      const script = commands.map((command) => `compose ${command} >&2`).join('\n')
      return assertSame(`export COMPOSE_FILE=../profiles.yaml\n${script}
        compose --profile tools ps --services --status running | sort | xargs`)
    }
    assert.equal(await listRunningAfter('--profile tools up -d', 'restart', 'kill', 'stop', 'down'), 'admin')
    assert.equal(await assertSame('compose -f ../profiles.yaml exec admin cat /starts'), 'start')
    assert.equal(await listRunningAfter('up -d'), 'admin site')
    assert.equal(await listRunningAfter('--env-file ../profiles.env stop', 'start'), 'site')
    assert.equal(await listRunningAfter('--profile tools start'), 'admin site')
    assert.equal(await listRunningAfter("--profile '*' down"), '')
  })

  test('ps lists no server after down', async () => {
    assert.equal(await assertSame('compose down >&2; compose ps -aq db web console'), '')
  })

  test('logs shows why a first release has failed, also after its stack is removed', async () => {
    const app = { image: 'base:1', restart: 'always', command: ['sh', '-c', 'echo no license; exit 1'] }
    const db = { ...QUICK, command: ['sh', '-c', 'trap "echo shut down; exit" TERM; sleep 1000 & wait'] }
    const unused = { ...QUICK, profiles: ['tools'] }
    users.write('broken.yaml', JSON.stringify({ name: 'broken', services: { app, db, unused } }))
    assert.equal((await withEssaim('essaim stack deploy -c ../broken.yaml broken', 'local')).status, 1)
    assert.match((await withEssaim('compose -f ../broken.yaml logs', 'local')).stdout, /app-1 +\| no license/)
    await withEssaim('essaim stack rm broken', 'local')
    await eventually('the archived log', async () => {
      const { status, stdout } = await withEssaim('compose -f ../broken.yaml logs --tail 1', 'local')
      return status === 0 && /app-1 +\| no license/.test(stdout) && /db-1 +\| shut down/.test(stdout)
    })
  })

  test('ps does not show a container as running when its node is dead', async () => {
    await cluster.host('w1').host.kill()
    const { stdout, stderr } = await withEssaim("compose -p built ps -a --format '{{.State}}'", 'local')
    // The managers may already have created a replacement, which waits for the volume.
    assert.match(stdout, /^(unknown|created)\n$/, stderr)
  })
})
