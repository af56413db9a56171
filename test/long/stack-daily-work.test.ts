/**
 * A deployer's day on one cluster: variables in every kind of setting, results for CI, alerts, previews and a failover.
 */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import type { Release, ReleasePlan } from '../../src/shared/api-types/releases.ts'
import { LocalDashboard, TestBrowser } from '../kit/browser.ts'
import { eventually, PRODUCT, ROOT, TestCluster } from '../kit/cluster.ts'
import { GitScene, siteFiles } from '../kit/git.ts'
import { protectedVolume } from '../kit/replicated.ts'
import { Terminal } from '../kit/terminal.ts'
import { runningTask } from '../kit/volumes.ts'

const WORKER = 'a-worker-whose-name-leaves-no-room-for-its-steps-here'
const SHOP = `
x-app: &app
  image: base:\${TAG:-1}
  healthcheck: { disable: true }
  stop_grace_period: 100ms
services:
  web:
    build: { context: site, args: [FLAVOUR] }
    stop_grace_period: 100ms
    env_file: web.env
    secrets: [token, key]
    ports: ['\${PORT:-8080}:80']
    volumes: ['./conf/\${CONF:-a}:/conf:ro', 'data:/data']
    labels: ['traefik.http.routers.\${SITE:-shop}.rule=Host(\`\${SITE:-shop}.example.org\`)']
    mem_limit: \${MEMORY:-64m}
    pre_start: [{ command: [sh, -c, 'echo $$WORD $$(cat /conf /run/secrets/token) >/data/step'] }]
    depends_on: { migrate: { condition: service_completed_successfully } }
    deploy: { update_config: { monitor: 1s } }
  migrate: { <<: *app, command: ['true'], env_file: job.env }
  ${WORKER}:
    <<: *app
    networks: [back]
    pre_start: [{ command: ['true'] }]
    deploy: { replicas: '\${WORKERS:-1}', update_config: { monitor: 1s } }
networks: { back: { name: 'shop_\${NETWORK:-back}' } }
volumes: { data: { name: 'shop_\${DATA:-data}' } }
secrets: { token: { environment: TOKEN }, key: { external: true, name: 'shop_key\${KEY_VERSION:-1}' } }
`
let scene: GitScene

interface Result {
  readonly Plan?: ReleasePlan
  readonly Release?: Release
  readonly Error?: { readonly Code: string; readonly Message: string }
}

const run = (script: string): Promise<string> => scene.users.run('dev', `exec 2>&1\n${script}`)
const runForJson = async (script: string): Promise<Result> =>
  JSON.parse((await scene.users.try('dev', `${script} --format json`)).stdout) as Result
const listQuestions = ({ Plan }: Result) => Plan?.Questions.map(({ ID }) => ID)

async function tryValue(name: string, value: string): Promise<Result> {
  await run(`essaim stack env set shop ${name}=${value}`)
  return await runForJson('essaim stack env apply shop').finally(() => run(`essaim stack env rm shop ${name}`))
}

/** Writes the file of a stack with one service, and returns the command that deploys it. */
function writeStack(stack: string, keys: object, volumes = {}, name = 'app'): string {
  const deploy = { update_config: { monitor: '1s' } }
  const service = { image: 'base:1', healthcheck: { disable: true }, stop_grace_period: '100ms', deploy, ...keys }
  scene.users.write(`${stack}.yaml`, JSON.stringify({ services: { [name]: service }, volumes }))
  return `essaim stack deploy -c ${stack}.yaml ${stack}`
}

before(async () => {
  const cluster = await TestCluster.start({ name: 'daily', hosts: ['m1', 'w1', 'w2'], flags: ['--alert-delay', '4'] })
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('base:1')])
  scene = await GitScene.attach(cluster)
  await scene.run(`essaim http enable; essaim api enable
    mkdir new; printf 'FROM base:1\\nENV NEW=yes' >new/Dockerfile; essaim build --quiet --tag base:2 new`)
  const stacks = ['shop', 'late', 'gap', 'blog', 'safe'].map((name) => `--stack ${name}`).join(' ')
  await scene.users.add('dev', `--role deployer ${stacks}`, "--image base --domain '*.example.org' --port 8080-8081")
  scene.commit('shop', {
    ...siteFiles('', 'one'),
    'compose.yaml': SHOP,
    'conf/a': 'conf\n',
    'conf/b': 'other\n',
    'web.env': 'WORD=one',
    'job.env': 'ROOT=one',
  })
  await run(`git clone -q shop.git mine; essaim stack env set shop TOKEN=t1
    for n in 1 2; do echo k$n | docker secret create shop_key$n -; done`)
})
after(() => scene[Symbol.asyncDispose]())

test('a good release ends with its URLs', async () => {
  assert.match(await run('cd mine; essaim stack deploy shop'), /is complete[^]*https:\/\/shop\.example\.org/)
})

test('variables reach every kind of setting without a checkout, and a deployment then changes nothing', async () => {
  await run(`essaim stack env set shop TAG=2 PORT=8081 SITE=store MEMORY=96m WORKERS=2 NETWORK=rear KEY_VERSION=2
    essaim stack env set shop TOKEN=t2 WORD=two ROOT=two TYPO=1`)
  const refused = await runForJson('essaim stack env apply shop')
  assert.deepEqual(listQuestions(refused), ['lost-domain:shop.example.org'])
  const { Plan, Release, Error } = await runForJson(`essaim stack env apply --confirm ${refused.Plan!.Token!} shop`)
  assert.equal(Error, undefined)
  assert.partialDeepStrictEqual(Release, { State: 'complete', URLs: ['https://store.example.org'] })
  assert.partialDeepStrictEqual(Release?.Steps, [{ Kind: 'job', Name: 'shop_migrate', State: 'done' }])
  assert.match(Plan!.Warnings.join(), /no service uses .*TYPO/)
  assert.equal(await scene.visit('store.example.org'), 'one')
  assert.equal(await scene.cluster.curl(`http://${scene.host.address}:8081`), 'one')
  assert.equal(await run('essaim exec shop_web cat /data/step /run/secrets/key'), 'two conf t2\nk2')
  assert.equal(await run(`essaim exec shop_${WORKER}.2 sh -c 'echo $NEW'`), 'yes')
  assert.equal(await run(`essaim stack run shop migrate sh -c 'echo $NEW $ROOT $WORD'`), 'yes two')
  assert.deepEqual((await runForJson('cd mine; essaim stack diff shop')).Plan?.Changes, [])
})

test('a variable meets the permissions and the guards of a deployment, and one for a build or a file is refused', async () => {
  assert.equal((await tryValue('FLAVOUR', 'x')).Error?.Code, 'needs-deployment')
  assert.equal((await tryValue('CONF', 'b')).Error?.Code, 'needs-deployment')
  assert.deepEqual(listQuestions(await tryValue('DATA', 'other')), ['other-data:shop_web'])
  assert.equal((await tryValue('PORT', '22')).Error?.Code, 'not-granted')
})

test("an admin applies a setting of the deployer's stack in the dashboard", async () => {
  await scene.run('essaim stack env set shop PORT=8080')
  await using browser = await TestBrowser.start()
  using dashboard = await LocalDashboard.start(['-H', `unix://${scene.host.socket}`])
  const page = await browser.open(await dashboard.link())
  await page.goto(`${dashboard.origin}/#/stacks/shop?tab=variables`)
  await page.getByRole('button', { name: 'Apply to the services' }).click()
  await page.getByRole('button', { name: 'Apply', exact: true }).click()
  await page.getByRole('row', { name: /Release 3.*Complete/ }).waitFor()
  assert.equal(await scene.cluster.curl(`http://${scene.host.address}:8080`), 'one')
  assert.deepEqual(browser.faults, [])
})

test('a rollback returns settings, applying them again asks, and --old-variables undoes all values permanently', async () => {
  const { Release } = await runForJson('essaim stack rollback shop 1')
  assert.partialDeepStrictEqual(Release, { State: 'complete', URLs: ['https://shop.example.org'] })
  assert.equal(await run(`essaim exec shop_web sh -c 'echo $WORD'`), 'two')
  assert.partialDeepStrictEqual(listQuestions(await runForJson('essaim stack env apply shop')), ['undone-variables'])
  await run('essaim stack rollback --old-variables shop 1')
  assert.equal(await run(`essaim exec shop_web sh -c 'echo $WORD $(cat /run/secrets/token)'`), 'one t1')
  assert.doesNotMatch(await run('essaim stack env ls shop'), /TAG|SITE|WORD/)
})

test('a command whose reader leaves has the status 141', async () => {
  // The command continues without its client, so it must end by itself.
  const script = `{ essaim stack run shop web busybox head -c 20000000 /dev/zero || echo $? >status; } | head -c 1 >/dev/null; cat status`
  assert.equal(await run(script), '141')
})

test('a task that fails within the watch is not complete, although it is reported only after its grace period', async () => {
  await run(writeStack('late', {}))
  const healthcheck = { test: 'busybox mkdir /once', interval: '1s', retries: 1 }
  const failing = { command: ['sleep', '1000'], healthcheck, stop_grace_period: '20s', deploy: {} }
  assert.equal((await runForJson(writeStack('late', failing))).Release?.State, 'failed')
})

test('an alert soon after a release names it and its rollback', async () => {
  const { host } = scene.host
  const logFile = join(host.stateDir, 'receiver.log')
  host.spawn([process.execPath, join(ROOT, 'test/kit/alert-receiver.ts'), '127.0.0.1', '8025'], { logFile })
  await scene.run('essaim alert add http://127.0.0.1:8025/')
  const command = ['sh', '-c', 'until [ -e /data/bad ]; do sleep 1; done; exit 1']
  await run(writeStack('late', { command, volumes: ['data:/data'] }, { data: {} }))
  await run(`essaim stack run late app sh -c 'echo >/data/bad'`)
  const advice = /Release 3 by dev came shortly before; \W+essaim stack rollback late/
  await eventually('the alert', async () => advice.test(readFileSync(logFile, 'utf8')), 180_000)
  await run('essaim stack rm late')
})

const ROUTED = {
  labels: { 'traefik.http.routers.gap.rule': 'Host(`gap.example.org`)' },
  expose: [80],
  environment: { KEY: '$KEY' },
}

test('a forgotten variable and a renamed service ask together', async () => {
  await run(`KEY=k ${writeStack('gap', { ...ROUTED, volumes: ['data:/data'] }, { data: {} })}`)
  const result = await runForJson(writeStack('gap', ROUTED, {}, 'renamed'))
  assert.deepEqual(
    [result.Error?.Code, listQuestions(result)],
    ['unconfirmed', ['empty-variables', 'old-service:gap_app']],
  )
})

test('a request is not held for ever if the gap of a release does not end', async (t) => {
  const deaf = { ...ROUTED, volumes: ['data:/data'], command: ['sleep', '1000'] }
  await run(`KEY=k ${writeStack('gap', deaf, { data: {} })} --detach`)
  await eventually('the new task', () => run('essaim stack ps gap | grep Starting'))
  const response = await run(
    `curl -sm 150 -o /dev/null -w '%{http_code} %{time_total}' -H 'Host: gap.example.org' ${scene.host.address}`,
  )
  t.diagnostic(response)
  assert.match(response, /^503 /)
  await run('essaim stack cancel gap')
})

test('a command wakes a sleeping preview, and the dashboard opens a shell in it', async () => {
  scene.commit('blog', siteFiles('blog.example.org', 'main'))
  await scene.run(`essaim stack grant blog --image base --domain '*.example.org'; essaim stack deploy ${scene.flags('blog')} blog
    essaim stack update --previews 'try*' --preview-domain '*.test.example.org' --preview-sleep 2s blog`)
  const { Stack } = await scene.push('blog', { 'site/index.html': 'new' }, 'try')
  await scene.until('blog', 'try', ({ State }) => State === 'sleeping')
  assert.match(await run(`essaim stack run ${Stack} web wget -qO- web`), /new$/)

  using _awake = await openShell(Stack, 'web')
  await using browser = await TestBrowser.start()
  using dashboard = await LocalDashboard.startAs(scene.users, 'dev')
  const page = await browser.open(await dashboard.link())
  await page.goto(`${dashboard.origin}/#/services/${Stack}_web`)
  await page.getByRole('button', { name: 'Shell', exact: true }).first().click()
  await page
    .getByText(/[~/] #/)
    .first()
    .waitFor()
})

test("a preview's second host yields to the host of another preview", async () => {
  await scene.push('blog', { 'site/index.html': 'api' }, 'try-api')
  const rule = '        traefik.http.routers.zapi.rule: Host(`api.example.org`)\n'
  const { State, Error } = await scene.push('blog', siteFiles('blog.example.org', 'new', rule), 'try')
  assert.match(State, /complete|sleeping/, Error)
  assert.equal(await scene.visit('try-api.test.example.org'), 'api')
})

test('a refused commit is tried again in a preview, but not after a rollback', async () => {
  await scene.push('blog', { 'site/index.html': 'two' })
  const files = siteFiles('blog.example.org', 'three', '  other: { image: "base:9", scale: 0 }')
  assert.equal((await scene.push('blog', files)).State, 'refused')
  await run('essaim stack rollback blog')
  assert.equal((await scene.push('blog', files, 'try')).State, 'refused')
  await scene.run('docker tag base:1 base:9')
  await scene.until('blog', 'try', ({ State }) => State === 'complete' || State === 'sleeping')
  assert.equal(await scene.visit('blog.example.org'), 'main')
})

async function openShell(stack: string, service: string): Promise<Terminal> {
  const command = [join(PRODUCT, 'bin/essaim'), '--context', 'dev', 'stack', 'run', stack, service, 'sh']
  const [file, ...args] = scene.cluster.network.enterOutside(command)
  const terminal = Terminal.run(file, args, { env: { DOCKER_CONFIG: scene.users.directory } })
  await terminal.until(/[#$] /)
  return terminal
}

test('a failover stops a command with a message, and the next one has the data', async (t) => {
  const data = { driver: 'replicated', driver_opts: { every: '1s', wait: '12s' } }
  const deploy = { placement: { constraints: ['node.role == worker'] } }
  const command = ['sh', '-c', 'echo start >>/data/log; exec sleep 1000']
  await run(writeStack('safe', { command, volumes: ['data:/data'], deploy }, { data }))
  await protectedVolume(scene.host, 'safe_data')
  using shell = await openShell('safe', 'app')
  const { host } = await runningTask(scene.cluster, scene.host, 'safe_app')
  await host.host.kill()
  assert.equal(await shell.ended, 125)
  t.diagnostic(shell.shown)
  assert.match(shell.shown, /the command did not finish: |disconnected from the command: /)
  await eventually('the failover', async () => (await runningTask(scene.cluster, scene.host, 'safe_app')).host !== host)
  assert.match(await run('essaim stack run safe app cat /data/log'), /start\nstart$/)
})
