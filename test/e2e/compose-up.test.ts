/** `essaim compose up`, `down` and `build`, with the tasks on a worker. The tests share one stack. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { eventually, TestCluster } from '../kit/cluster.ts'
import { TestUsers } from '../kit/users.ts'

const SERVER = 'trap "exit 0" TERM; echo "serves $$VERSION"; httpd -h /www; while :; do sleep 1000 & wait; done'
const QUICK = {
  command: ['sh', '-c', SERVER],
  environment: { VERSION: '$VERSION' },
  deploy: { update_config: { monitor: '1ms' } },
}
const SERVICES = {
  db: { ...QUICK, image: 'base:1', volumes: ['data:/data', '/anonymous'] },
  web: { ...QUICK, build: 'web', depends_on: ['db'] },
  worker: { ...QUICK, image: 'base:1' },
  setup: {
    image: 'base:1',
    profiles: ['setup'],
    volumes: ['data:/data'],
    command: 'sh -c "echo >>/data/runs; echo run $$(wc -l </data/runs)"',
  },
}
const DOCKERFILE = 'FROM base:1\nARG COLOUR=grey\nCOPY page /page\nRUN echo $COLOUR >/colour\n'

let cluster: TestCluster
let users: TestUsers

const run = (script: string): Promise<string> => users.run('local', script)
const compose = (words: string): Promise<string> => run(`essaim compose ${words} </dev/null`)
const listRunning = async (): Promise<readonly string[]> => (await compose('ps --services')).split('\n').filter(Boolean)

function writeProject(services: object = SERVICES): void {
  users.write('compose.yaml', JSON.stringify({ name: 'shop', services, volumes: { data: {}, other: {} } }))
}

before(async () => {
  cluster = await TestCluster.start({ name: 'e2cup', hosts: ['m1', 'w1'] })
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('base:1')])
  users = new TestUsers(cluster, cluster.host('m1'))
  await run('docker node update --availability pause m1')
  await run('mkdir web; echo first >web/page; echo VERSION=1 >.env')
  users.write('web/Dockerfile', DOCKERFILE)
  writeProject()
})
after(async () => {
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

test('down and build work before the first up, which takes the built image and starts only what it needs', async () => {
  await compose('down')
  await assert.rejects(compose('up -d --no-build'), /has no image yet/)
  await compose('build --build-arg COLOUR=red')
  assert.deepEqual(await listRunning(), [])
  await compose('up -d web')
  assert.deepEqual(await listRunning(), ['db', 'web'])
  assert.equal(await compose('exec web cat /colour'), 'red')
  await compose('up --wait')
})

test('up changes only the named service, and builds unless it is told not to', async () => {
  const others = await compose('ps -q db worker')
  await run('echo second >web/page; echo VERSION=2 >.env')
  await compose('up -d --no-deps --no-build web')
  assert.equal(await compose("exec web sh -c 'echo $VERSION; cat /page'"), '2\nfirst')
  await compose('up -d --no-deps --build web')
  assert.equal(await compose('exec web cat /page /colour'), 'second\ngrey')
  await compose('stop worker')
  await compose('up -d --no-recreate')
  assert.equal(await compose('ps -q db worker'), others)
  assert.match(await run('essaim stack history shop'), /partial: web/)
  await run('echo VERSION=1 >.env')
})

test('an attached up runs a one-shot service each time, and ends with it', async () => {
  assert.match(await compose('up setup'), /setup-1 +\| run 1/)
  assert.match(await compose('up setup'), /setup-1 +\| run 2/)
})

test('Ctrl-C ends an attached up, and stops nothing', async () => {
  const status = await run(`touch log; essaim compose up --force-recreate --scale worker=2 worker >>log 2>&1 &
    until grep -q 'worker-2.*serves 1' log; do kill -0 $!; sleep 0.2; done
    kill -INT $!; wait $! || echo $?`)
  assert.equal(status, '130')
  assert.equal((await compose('ps -q worker')).split('\n').length, 2)
})

test('up gives new containers after down, and keeps the data of all volumes', async () => {
  await compose('exec db sh -c ">/mark >/data/mark >/anonymous/mark"')
  await compose('down db')
  assert.deepEqual(await listRunning(), ['web', 'worker'])
  await compose('down')
  assert.deepEqual(await listRunning(), [])
  await compose('--profile setup up -d')
  await eventually('the third run', async () => (await compose('logs setup')).includes('run 3'))
  await compose('exec db sh -c "test ! -e /mark"')
  await compose('exec db ls /data/mark /anonymous/mark')
})

for (const [failure, web, running] of [
  ['its build fails', { build: { context: 'web', dockerfile_inline: 'FROM base:1\nRUN false' } }, []],
  ['its file is refused', { depends_on: ['missing'] }, []],
  ['a command is missing', { command: ['missing'], restart: 'no', depends_on: ['db', 'worker'] }, ['db', 'worker']],
] as const) {
  test(`the earlier version does not start after down and up, if ${failure}`, async () => {
    await compose('down')
    writeProject({ ...SERVICES, web: { ...SERVICES.web, ...web } })
    const { status, stdout, stderr } = await users.try('local', 'essaim compose up -d')
    writeProject()
    assert.equal(status, 1)
    assert.match(stderr, /stay down: .*shop_web|not been started: .*shop_web|nothing was removed or rolled back/)
    assert.doesNotMatch(stdout, /Rolling back/)
    await eventually('the services that it has reached', async () => (await listRunning()).join() === running.join())
  })
}

test('a rollback starts the earlier version after such a failure', async () => {
  await run('essaim stack rollback shop')
  assert.deepEqual(await listRunning(), ['db', 'web', 'worker'])
})

test('a refused up neither asks about starting its services nor suggests a flag for that', async () => {
  await compose('stop worker')
  writeProject({ ...SERVICES, db: { ...SERVICES.db, volumes: ['other:/data', '/anonymous'] } })
  const { stderr } = await users.try('local', 'essaim compose up -d')
  writeProject()
  assert.match(stderr, /^ {2}essaim compose up -d --confirm [\da-f]+$/m)
  assert.doesNotMatch(stderr, /stopped replicas/)
})

test('one volume can be emptied after down', async () => {
  await compose('down')
  await assert.rejects(run('essaim volume rm shop_data'), /in use by service/)
  await run('essaim volume rm --force shop_data')
  await compose('--profile setup up -d')
  await compose('exec db sh -c "test ! -e /data/mark && test -e /anonymous/mark"')
})

test('after down, a refused up names the services that stay down', async () => {
  await compose('down db')
  writeProject({ ...SERVICES, db: { ...SERVICES.db, volumes: ['/anonymous'] } })
  await assert.rejects(compose('up -d'), /stay down: .*shop_db/)
  writeProject()
  assert.deepEqual(await listRunning(), ['web', 'worker'])
})

test('--timeout replaces the grace period, and --remove-orphans spares a service behind a profile', async () => {
  const { worker, ...others } = SERVICES
  const stubborn = { ...worker, command: ['sh', '-c', 'trap "" TERM; httpd -f'], stop_grace_period: '1h' }
  writeProject({ ...others, stubborn })
  await compose('up -d --remove-orphans')
  assert.equal(await compose('ps -a --services'), 'db\nsetup\nstubborn\nweb')
  await compose('up -d -t 0 --force-recreate stubborn')
  await compose('down -t 0 stubborn')
})

test('--wait-timeout ends the command, but not its release', async () => {
  writeProject({ ...SERVICES, worker: { ...SERVICES.worker, healthcheck: { test: 'false' } } })
  await assert.rejects(compose('up --wait --wait-timeout 1 worker'), /not ready after 1 s/)
  await run('essaim stack cancel shop')
})

test('down -v only prints the commands that remove the stack and its volumes', async () => {
  const { status, stderr } = await users.try('local', 'essaim compose down -v')
  assert.equal(status, 1)
  assert.deepEqual(await listRunning(), ['db', 'web'])
  await run(stderr.match(/^ {2}essaim .*/gm)!.join('\n'))
  assert.doesNotMatch(await run('essaim volume ls -q'), /shop/)
  await compose('down -v')
})

test('an unrelated application with the same database gets its own stack, and replaces another only with consent', async () => {
  await Promise.all(['wiki:1', 'tracker:1'].map((image) => cluster.importDemoImage(image)))
  const environment = { POSTGRES_USER: 'app', POSTGRES_PASSWORD: 'secret', POSTGRES_DB: 'app' }
  const db = { ...QUICK, image: 'base:1', environment, volumes: ['pgdata:/var/lib/postgresql/data'] }
  for (const name of ['wiki', 'tracker']) {
    const app = { ...QUICK, image: `${name}:1`, environment: {}, depends_on: ['db'] }
    await run(`mkdir ${name}`)
    users.write(`${name}/compose.yaml`, JSON.stringify({ name, services: { app, db }, volumes: { pgdata: {} } }))
    await run(`cd ${name}; essaim compose up -d`)
  }
  const { status, stderr } = await users.try('local', 'cd tracker; essaim compose -p wiki up -d </dev/null')
  assert.equal(status, 1)
  assert.match(stderr, /wiki was deployed from the directory wiki, and this one seems to be another project/)
  const images = await run(
    "docker service ls --filter name=wiki_app --filter name=tracker_app --format '{{.Name}} {{.Image}}'",
  )
  assert.match(images, /^tracker_app tracker:1\nwiki_app wiki:1$/)
})

test('neither the same up nor an unrelated edit repeats a note of the first', async () => {
  const site = {
    ...QUICK,
    build: { context: '.', dockerfile_inline: 'FROM base:1\nCOPY . .' },
    cpu_shares: 2,
    volumes: ['./site.conf:/site.conf:ro'],
    labels: [
      'traefik.http.routers.site.rule=Host(`site.test`)',
      'traefik.http.services.site.loadbalancer.server.port=80',
    ],
  }
  const seed = { image: 'base:1', command: 'true', healthcheck: { disable: true } }
  await run('mkdir notes; cd notes; echo VERSION=1 >.env; echo a >site.conf; essaim stack env set notes TYPO=1')
  users.write('notes/.dockerignore', 'site.conf\n.env')
  users.write('notes/compose.yaml', JSON.stringify({ services: { site, seed } }))
  const listNotes = async (): Promise<readonly string[]> => {
    const output = await run('cd notes; essaim compose up -d --confirm local-variables 2>&1')
    const progress = /^([-+~>] | {2}|Stack |Release |Build |Bring |Deploy |Watch |Send |Started |Nothing to change)/
    return output.split('\n').filter((line) => !progress.test(line))
  }
  const first = (await listNotes()).join('\n')
  for (const note of [/cpu_shares/, /TYPO/, /stays ended/, /ingress is off/]) assert.match(first, note)
  assert.deepEqual(await listNotes(), [])
  await run('echo b >notes/site.conf')
  assert.deepEqual(await listNotes(), [])
})

test('an outdated checkout is asked before it undoes the changes of a release that a side service has failed', async () => {
  const site = { ...QUICK, image: 'base:1', environment: { PAGE: 'first' } }
  const exporter = { image: 'base:1', command: 'false', restart: 'no' }
  const commit = 'git add .; git -c user.name=ann -c user.email=ann@example.org commit --quiet -m'
  await run('git init --quiet ann')
  users.write('ann/compose.yaml', JSON.stringify({ name: 'team', services: { site, exporter } }))
  await run(
    `cd ann; ${commit} first; git clone --quiet . ../bob; sed -i s/first/second/ compose.yaml; ${commit} second`,
  )
  const up = async (checkout: string): Promise<string> =>
    (await users.try('local', `cd ${checkout}; essaim compose up -d </dev/null 2>&1`)).stdout
  assert.match(await up('ann'), /the changes of team_site are live/)
  assert.match(await up('bob'), /team runs the commit \w+ \("second" by ann\), which this checkout lacks/)
})

test('after a failed first release, a volume gets a device only when it has no files', async () => {
  const write = (command: readonly string[], data: object): void => {
    // It has the default watch, because a shorter one could end before the command does.
    const app = { image: 'base:1', command, restart: 'no', stop_grace_period: '1ms', volumes: ['data:/data'] }
    users.write('diary/compose.yaml', JSON.stringify({ services: { app }, volumes: { data } }))
  }
  const inDiary = (script: string): Promise<string> => run(`cd diary; ${script}`)
  await run('mkdir diary')
  write(['sh', '-c', 'echo early >/data/file; exit 1'], {})
  await assert.rejects(inDiary('essaim compose up -d'), /exit/)
  write(QUICK.command, { driver_opts: { type: 'none', o: 'bind,ro', device: '/usr/share' } })
  await assert.rejects(inDiary('essaim compose up -d'), /diary_data may have files.*volume rm --force diary_data/)
  await inDiary('essaim compose down; essaim volume rm --force diary_data; essaim compose up -d')
  await inDiary('essaim compose exec app ls /data/dpkg </dev/null')
  await eventually('the old volume to be forgotten', async () => !(await run('essaim volume ls')).includes('missing'))
})
