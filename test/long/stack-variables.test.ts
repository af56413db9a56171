/** Variables and the questions before a mistake, with real checkouts, a terminal, previews and the dashboard. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import type { ReleasePlan } from '../../src/shared/api-types/releases.ts'
import { findViolations, LocalDashboard, TestBrowser } from '../kit/browser.ts'
import { findToken } from '../kit/consent.ts'
import { GitScene, siteCompose, siteFiles } from '../kit/git.ts'

let scene: GitScene

const SETTINGS = `    env_file: .env.production
    secrets: [token]
secrets: { token: { environment: TOKEN } }
`
const GIT = 'git -c user.name=Bob -c user.email=bob@example.org'

const run = (script: string): Promise<string> => scene.run(`exec 2>&1\n${script}`)
const atTerminal = (response: string, command: string): string =>
  `echo ${response} | script -qec '${command}' /dev/null`
const readState = (): Promise<string> =>
  scene.host.docker('exec', 'shop_web.1', 'sh', '-c', 'echo $(cat /www/index.html) $KEY $(cat /run/secrets/token)')
async function listQuestions(directory: string): Promise<readonly string[]> {
  const { Plan } = JSON.parse(await scene.run(`cd ${directory}; essaim stack diff --format json shop`)) as {
    Plan: ReleasePlan
  }
  return Plan.Questions.map(({ ID }) => ID)
}

before(async () => {
  scene = await GitScene.start('vars')
  scene.commit('shop', { ...siteFiles('shop.example.org', 'one', SETTINGS), '.gitignore': '.env*' })
  await run(
    'git clone -q shop.git mine; git clone -q shop.git old; echo KEY=k1 >mine/.env.production; echo TOKEN=t1 >mine/.env',
  )
})
after(() => scene[Symbol.asyncDispose]())

test('an edit of an env file arrives, and a colleague needs no copy of the file', async () => {
  const deployAtTerminal = () => run(`cd mine; ${atTerminal('y', 'essaim stack deploy shop')}`)
  await run('cd mine; echo KEY=leaked >.env.production')
  assert.doesNotMatch(await deployAtTerminal(), /y\/N/)
  await run('cd mine; echo KEY=k1 >.env.production')
  assert.match(await deployAtTerminal(), /KEY \(\.env.production\)[^]*y\/N/)
  assert.equal(await readState(), 'one k1 t1')
  assert.match(await run('cd old; essaim stack deploy shop'), /\.env is missing here[^]*Nothing to change in shop\.$/)
  await run('echo DEBUG=1 >old/.env.production')
  assert.deepEqual(await listQuestions('old'), ['local-variables'])
  await run('rm old/.env.production')
})

test('an old checkout and another project ask, and a shallow clone and an amended commit do not', async () => {
  await run(`cd mine; echo two >site/index.html; ${GIT} commit -qam 'Say two'; essaim stack deploy shop`)
  assert.match(await run('essaim stack history shop'), /complete +Bob +Say two\n.*complete +Ada/)
  assert.deepEqual(await listQuestions('old'), ['missing-commit'])
  await run(
    `git clone -q --depth 1 file://$PWD/shop.git shallow; mkdir blog; cd mine; echo 2 >site/index.html; ${GIT} commit -qa --amend -m Two`,
  )
  for (const directory of ['shallow', 'mine']) assert.deepEqual(await listQuestions(directory), [])
  scene.users.write('blog/compose.yaml', 'services: { web: { image: "base:1" } }')
  assert.deepEqual(await listQuestions('blog'), ['other-project', 'lost-domain:shop.example.org'])
})

test('the questions of a deployment come together', async () => {
  scene.users.write('old/compose.yaml', siteCompose('new.example.org', SETTINGS))
  const output = await run(`cd old; ${atTerminal('n', 'essaim stack deploy shop')} || true`)
  assert.equal(output.match(/y\/N/g)?.length, 1, output)
  assert.match(output, /this checkout lacks.*no longer have a route.*deploy shop --confirm \w+$/s)
})

test('a Traefik that the project builds is named with its settings', async () => {
  const build = { context: '.', dockerfile_inline: 'FROM docker.io/traefik:3\nCOPY ./traefik.yml /etc/traefik' }
  scene.users.write('blog/compose.yaml', JSON.stringify({ services: { proxy: { build } } }))
  assert.match(
    await run('cd blog; touch traefik.yml; essaim stack diff blog'),
    /http import .\/traefik.yml".*remove the service proxy/,
  )
})

test('a variable is applied without a checkout, and a rollback keeps it', async () => {
  assert.doesNotMatch(await run('essaim stack env set --apply shop KEY=k2 TOKEN=t2'), /Build/)
  assert.equal(await readState(), 'two k2 t2')
  assert.match(await run('essaim stack rollback shop 2'), /keep their current values: KEY/)
  assert.equal(await readState(), 'one k2 t2')
})

test('the dashboard changes and applies a variable', async () => {
  await using browser = await TestBrowser.start()
  using dashboard = await LocalDashboard.start(['-H', `unix://${scene.host.socket}`])
  const page = await browser.open(await dashboard.link())
  const press = (name: string) => page.getByRole('button', { name, exact: true }).first().click()
  await page.goto(`${dashboard.origin}/#/stacks/shop?tab=variables`)
  await press('Change')
  await page.getByLabel('Value').fill('k3')
  await press('Save')
  await page.getByRole('dialog').waitFor({ state: 'detached' })
  assert.deepEqual(await findViolations(page), [])
  await press('Apply to the services')
  await press('Apply')
  await page.getByRole('row', { name: /Release 6.*Complete.*\(Ada\).*variables: web/ }).waitFor()
  assert.equal(await readState(), 'one k3 t2')
  assert.deepEqual(browser.faults, [])
})

test('stack rm asks at a terminal', async () => {
  assert.match(
    await run(`${atTerminal('n', 'essaim stack rm shop')} || true`),
    /Remove shop_web[^]*Nothing was removed/,
  )
  assert.match(await run(atTerminal('y', 'essaim stack rm shop')), /Removing service shop_web/)
})

test('a stack that begins to follow its repository keeps the values of its untracked .env', async () => {
  const web = { image: 'base:1', scale: 0, environment: { KEY: '${KEY:-dev}' }, hostname: 'one' }
  scene.commit('kept', { 'compose.yaml': JSON.stringify({ services: { web } }) })
  await run(`git clone -q kept.git kept; cd kept; echo KEY=live >.env; essaim compose up -d; cd ..
    essaim stack grant kept --image base; essaim stack deploy ${scene.flags('kept')} kept`)
  await scene.push('kept', { 'compose.yaml': JSON.stringify({ services: { web: { ...web, hostname: 'two' } } }) })
  assert.match(await run('docker service inspect kept_web'), /^(?=.*"Hostname": "two")(?=.*"KEY=live")(?!.*KEY=dev)/s)
})

test('a client without .env gets the values and the profiles of a failed first release', async () => {
  const tool = { image: 'base:1', command: 'sleep 999', init: true, profiles: ['tools'], environment: ['KEY'] }
  const migrate = { image: 'base:1', command: 'sh -c "exit $STATUS"', restart: 'no', depends_on: ['tool'] }
  const web = { image: 'base:1', scale: 0, depends_on: { migrate: { condition: 'service_completed_successfully' } } }
  await run('mkdir left')
  scene.users.write('left/compose.yaml', JSON.stringify({ services: { tool, migrate, web } }))
  scene.users.write('left/.env', 'KEY=live\nCOMPOSE_PROFILES=tools')
  assert.match(await run('cd left; ! STATUS=1 essaim compose up -d'), /nothing was removed or rolled back/)
  await run('cd left; rm .env; STATUS=0 essaim compose up -d')
  assert.equal(await scene.host.docker('exec', 'left_tool.1', 'sh', '-c', 'echo $KEY'), 'live')
  await run('cd left; essaim compose stop')
  assert.equal(await run('docker ps -q --filter name=left_tool'), '')
})

test('neither a variable nor a commit sends a route to a closed port without consent', async () => {
  const toCompose = (port: string) => ({
    'compose.yaml': siteCompose('port.test').replace('port: 80', `port: ${port}`),
  })
  scene.commit('port', { ...siteFiles('port.test', 'up'), ...toCompose('${PORT:-80}') })
  await run(`essaim stack grant port --image base --domain port.test; essaim stack deploy ${scene.flags('port')} port`)
  assert.match(
    await run('! essaim stack env set --apply port PORT=81'),
    /lead to port 81.*essaim stack env apply port --confirm/s,
  )
  const { Error = '' } = await scene.push('port', toCompose('82'))
  assert.match(Error, /lead to port 82/)
  assert.equal(await scene.visit('port.test'), 'up')

  // The way back leads to an open port, so it needs no consent.
  await run(`essaim stack update --redeploy --confirm ${findToken(Error)} port`)
  assert.equal((await scene.push('port', toCompose('80'))).State, 'complete')
})

test('after a failed release, the advised command undoes the variable, also for the next commit', async () => {
  const compose = siteCompose('port.test', '    command: sh -c "${FIRST:-true} && httpd -f -h /www"\n')
  await scene.push('port', { 'compose.yaml': compose })
  assert.match(
    await run('! essaim stack env set --apply port FIRST=false'),
    /has failed.*stay stored.*--old-variables port/s,
  )
  await run('essaim stack rollback --old-variables port')
  const { State } = await scene.push('port', { 'compose.yaml': compose.replace('httpd -f', 'httpd -v -f') })
  assert.equal(State, 'complete')
})

const STACK = 'a-stack-with-a-long-name'
const toFiles = (image: string) => ({
  'compose.yaml': `services:
  a-service-with-a-rather-long-name: { image: "${image}", scale: 0, env_file: app.env, secrets: [a-secret-with-a-rather-long-name] }
secrets: { a-secret-with-a-rather-long-name: { content: x } }`,
})

test('variables that were applied to a stack from git are no change by hand', async () => {
  scene.commit(STACK, toFiles('base:1'))
  await run(`essaim stack grant ${STACK} --image base; essaim stack env set --for app.env ${STACK} HOSTS=a
    essaim stack deploy ${scene.flags(STACK)} ${STACK}; essaim stack env set --apply ${STACK} HOSTS=b`)
  assert.deepEqual((await scene.read(STACK)).Drift, [])
})

test('a preview of a long branch gets names that fit, and its own host in its variables', async () => {
  await run(`essaim stack update --previews 'preview/*' --preview-domain '*.example.org' ${STACK}`)
  const { Stack, Error = '' } = await scene.push(STACK, { README: '' }, 'preview/a-branch-with-a-very-long-name')
  assert.match(Error, /essaim stack env set --previews a-stack-with-a-long-name --for app.env/)
  await run(`essaim stack env set --apply --previews --for app.env ${STACK} 'HOSTS=https://\${PREVIEW_HOST}'`)
  assert.match(await run(`essaim stack export ${Stack}`), /HOSTS: "?https:\/\/a-branch-with-a-very.example.org/)
})

test('a commit whose image is not there yet is deployed later by itself', async () => {
  assert.equal((await scene.push(STACK, toFiles('base:2'))).State, 'refused')
  await run('docker tag base:1 base:2')
  await scene.until(STACK, 'main', ({ State }) => State === 'complete')
})

test('a build that has failed is tried once more', async () => {
  const app = { build: { dockerfile_inline: 'FROM base:3' }, scale: 0 }
  assert.equal((await scene.push(STACK, { 'compose.yaml': JSON.stringify({ services: { app } }) })).State, 'failed')
  await run('docker tag base:1 base:3')
  await scene.until(STACK, 'main', ({ State }) => State === 'complete')
})

test('two directories with the same words become two volumes of a preview', async () => {
  const files = { 'compose.yaml': 'services: { app: { image: "base:1", scale: 0, volumes: ["/a-b:/x", "/a/b:/y"] } }' }
  const { Stack } = await scene.push(STACK, files, 'preview/directories')
  assert.match(await run(`docker service inspect ${Stack}_app`), /_host-a-b"[^]*_host-a-b_2"/)
})
