/** What a person sees of a release at a terminal, and what a script gets with `--format json`. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { PRODUCT, TestCluster } from '../kit/cluster.ts'
import { Screen } from '../kit/screen.ts'
import { Terminal } from '../kit/terminal.ts'
import { TestUsers } from '../kit/users.ts'

const SIZE = { rows: 24, columns: 80 }
const COMPOSE_FILE = `services:
  web:
    build: .
    environment: ['API=\${API}']
    stop_grace_period: 0s
    volumes: ['data:/data']
    deploy:
      update_config: { monitor: 1s }
      labels: { traefik.http.routers.shop.rule: 'Host(\`shop.example.org\`)' }
volumes: { data: {} }
`
/** Sets the clipboard, clears the screen, and hides the text after it. */
const HOSTILE = String.raw`printf 'evil\033]52;c;aGk=\007\033[2J\033[8m\n'`
const ATTACKS = /\x1b\]52|\x1b\[2J|\x1b\[8m/
const STYLE = /\x1b\[[\d;]*m/

const started = new AsyncDisposableStack()
let cluster: TestCluster
let users: TestUsers

before(async () => {
  cluster = started.use(await TestCluster.start({ name: 'e2live', hosts: ['m1'] }))
  users = started.use(new TestUsers(cluster, cluster.host('m1')))
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('base:1')])
  await users.run('local', 'essaim http enable; git init -q')
  users.write('compose.yaml', COMPOSE_FILE)
  users.write('.env', 'API=http://localhost:3000\n')
})
after(() => started.disposeAsync())

function deploy(instructions: string, env: NodeJS.ProcessEnv = {}): Terminal {
  users.write('Dockerfile', `FROM base:1\n${instructions}\n`)
  const command = ['--chdir', users.directory, join(PRODUCT, 'bin/essaim'), 'stack', 'deploy', 'shop']
  const DOCKER_HOST = `unix://${cluster.host('m1').socket}`
  return Terminal.run('env', command, { ...SIZE, env: { DOCKER_HOST, CI: undefined, NO_COLOR: undefined, ...env } })
}

async function readEnd(terminal: Terminal, status: number): Promise<string> {
  assert.equal(await terminal.ended, status, terminal.shown)
  assert.doesNotMatch(terminal.shown, ATTACKS)
  const screen = new Screen(SIZE)
  await screen.write(terminal.shown)
  return screen.readText()
}

test('a release leaves one line for each step, folds the log of its build, and ends with verdict and address', async () => {
  using terminal = deploy(`RUN ${HOSTILE}; echo compiling; sleep 3`)
  const text = await readEnd(terminal, 0)
  assert.match(terminal.shown, /compiling/)
  assert.match(terminal.shown, STYLE)
  assert.doesNotMatch(text, /compiling|evil/)
  assert.equal(text.match(/Build shop_web/g)?.length, 1, text)
  assert.match(text, /^✔ Build shop_web +[\d.m]+s$[^]*^✔ Deploy shop_web +[\d.m]+s$/m)
  assert.match(text, /\nRelease 1 of shop is complete\. \([\d.m]+s\)\nhttps?:\/\/shop\.example\.org$/)
})

test('a failed build shows its log before the verdict, and NO_COLOR removes all styles', async () => {
  using terminal = deploy(`RUN ${HOSTILE}; echo syntax error; false`, { NO_COLOR: '1' })
  const text = await readEnd(terminal, 1)
  assert.doesNotMatch(terminal.shown, STYLE)
  assert.match(text, /✘ Build shop_web[^]*\| syntax error\n[^]*\nRelease 2 of shop has failed: .*$/)
  assert.doesNotMatch(text, /rollback --data/)
})

test('a crash shows the rollback, the last lines of the task, and what a rollback of the data discards', async () => {
  using terminal = deploy(`CMD ${HOSTILE}; echo no database; exit 3`)
  const text = await readEnd(terminal, 1)
  assert.match(text, /✘ Deploy shop_web[^]*✔ Roll back shop_web/)
  assert.match(text, /\| no database\n/)
  assert.match(
    text,
    /--data shop 1" takes it back to before release 3, and discards .*\n\nRelease 3 of shop has failed/,
  )
})

test('a release whose tasks were never started gives no advice about data', async () => {
  using terminal = deploy('CMD ["misspelled"]')
  assert.doesNotMatch(await readEnd(terminal, 1), /rollback --data/)
})

test('http status, env set and node drain print one JSON object', async () => {
  const run = async (command: string, status = 0): Promise<Record<string, Record<string, unknown>>> => {
    const result = await users.try('local', `essaim ${command} --format json`)
    assert.equal(result.status, status, result.stderr)
    return JSON.parse(result.stdout) as Record<string, Record<string, unknown>>
  }
  assert.equal((await run('http status'))['Enabled'], true)
  const applied = await run('stack env set --apply shop API=https://api.example.org')
  assert.deepEqual([applied['Variables'], applied['Release']?.['State']], [['API'], 'complete'])
  assert.equal((await run('node drain --dry-run m1', 1))['Forecast']?.['KeepsMajority'], false)
  const drained = await run('node drain m1', 1)
  assert.deepEqual([drained['Drained']?.['KeepsMajority'], drained['Error']?.['Code']], [false, 'volumes-stay'])
})
