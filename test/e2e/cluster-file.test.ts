/** `swarm export`, `diff` and `apply` on a real cluster. The tests build on each other. */
// Needs: restic git
import assert from 'node:assert/strict'
import { readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { parse, stringify } from 'yaml'
import { formatCommand } from '../../src/shared/syntax/shell.ts'
import { eventually } from '../kit/cluster.ts'
import { createFullFile, CREDENTIALS } from '../kit/full-cluster-file.ts'
import { GitScene } from '../kit/git.ts'

const EXPORTS = `export ${formatCommand(Object.entries(CREDENTIALS).map((pair) => pair.join('=')))}`
const SECRETS = 'for name in eab dns; do printf a2V5 | essaim secret create $name -; done'

let scene: GitScene
let full: ReturnType<typeof createFullFile>

before(async () => {
  scene = await GitScene.start('e2file')
  const ca = readFileSync(join(scene.users.directory, 'ca.pem'), 'utf8').trim()
  const backupDirectory = join(scene.users.directory, 'backups')
  full = createFullFile({ ca, gitServer: `https://${scene.address}:8443`, backupDirectory })
  await scene.run(SECRETS)
})
after(() => scene[Symbol.asyncDispose]())

/** Runs `essaim swarm COMMAND` on a file with this content. */
async function withFile(file: object, command: string, { user = 'local', exports = EXPORTS } = {}) {
  scene.users.write('cluster.yaml', stringify(file))
  const { status, stdout, stderr } = await scene.users.try(user, `${exports}\nessaim swarm ${command} -f cluster.yaml`)
  assert.doesNotMatch(stdout + stderr, /4711|essaim login|SWMKEY|SWMBAK/)
  return { status, output: stdout + stderr }
}

async function expect(status: number, pattern: RegExp, ...args: Parameters<typeof withFile>): Promise<void> {
  const result = await withFile(...args)
  assert.match(result.output, pattern)
  assert.equal(result.status, status, result.output)
}

const exportFile = async (): Promise<object> => parse(await scene.run('essaim swarm export')) as object

test('a mistake in the last section changes nothing in the first', async () => {
  const before = await exportFile()
  const alerts = { ops: { ...full.alerts.ops, to: ['nobody'] } }
  await expect(1, /alerts\.ops: .*invalid To/, { ...full, alerts }, 'apply --yes')
  await expect(1, /backups: .*retention/, { ...full, backups: { ...full.backups, keep: 'all' } }, 'apply --yes')
  await expect(1, /users\.Ana: .*Name must/, { ...full, users: { Ana: { role: 'admin' } } }, 'apply --yes')
  await expect(1, /nodes\.m2: join that node first/, { ...full, nodes: { m2: {} } }, 'apply --yes')
  await expect(1, /Nothing was changed.*--yes/, full, 'apply')
  assert.deepEqual(await exportFile(), before)
})

test('every setting is applied, and a second run changes nothing', async () => {
  await expect(2, /\+ user ana/, full, 'diff --exit-code')
  await expect(0, /run "essaim user link ana"/, full, 'apply --yes')
  assert.deepEqual(await exportFile(), { ...full, swarm: { ...full.swarm, external_cas: [] } })
  assert.match(await scene.run('essaim stack grant blog'), /Limit of memory: 1.5GiB/)
  assert.equal(await scene.run("essaim swarm export | grep -c 'team \\$\\$1'"), '1')
  await expect(0, /^Nothing to change\.\n$/, full, 'diff --exit-code --prune')
})

test('an exported file gives a new cluster the same settings', async () => {
  const exported = await exportFile()
  await scene.run('essaim swarm leave --force')
  await scene.cluster.formSwarm(['m1'])
  await scene.run(SECRETS)
  await expect(1, /has the backups of another cluster/, exported, 'apply --yes')
  rmSync(full.backups.to, { recursive: true })
  await expect(0, /Made \d+ changes/, exported, 'apply --yes')
  await expect(0, /^Nothing to change\.\n$/, exported, 'diff --exit-code --prune')
  assert.deepEqual(await exportFile(), exported)
})

test('a credential that is left out stays, but not for another address', async () => {
  const { url, branch } = full.stacks.blog.git
  const toFile = (git: object) => ({ stacks: { blog: { git } } })
  await expect(0, /^Nothing to change/, toFile({ url, branch }), 'diff', { exports: '' })
  await expect(0, /- token: \(hidden\)/, toFile({ url: url.replace('blog', 'other') }), 'diff')
  const { url: _url, ...ops } = full.alerts.ops
  await expect(0, /Made 1 change/, { alerts: { ops: { ...ops, to: ['new@example.org'] } } }, 'apply')
  await expect(0, /^~ alert ops\n {4}~ to: .*\n$/, { alerts: full.alerts }, 'diff')
  const exports = `${EXPORTS} BACKUPS_PASSWORD=other-4711`
  await expect(2, /~ password: \(hidden\) -> \(new value\)/, { backups: full.backups }, 'diff --exit-code', { exports })
})

test('an alert target can be renamed, but a file cannot add it twice', async () => {
  const { ops } = full.alerts
  const twice = /alerts\.\w+ would send the same messages to the same address as/
  await expect(1, twice, { alerts: { one: ops, two: ops } }, 'apply --yes')
  await expect(0, /Made 1 change/, { alerts: { ops } }, 'apply --yes')
  await expect(1, twice, { alerts: { pager: ops } }, 'apply --yes')
  await expect(0, /Made 2 changes/, { alerts: { pager: ops } }, 'apply --yes --prune')
  assert.match(await scene.run('essaim alert ls'), /^pager .* critical problems and releases of blog, shop/m)
})

test('entries are removed only with --prune, and never the caller or the last admin', async () => {
  // A context would get the name, which no DNS server knows.
  await expect(0, /! contexts with the earlier port or name/, { api: { names: [] } }, 'apply --yes')
  await scene.users.add('boss', '--role admin')
  const { ana, ci } = full.users
  await expect(0, /users\.eve is not in the file; --prune/, { users: { ana, ci } }, 'apply')
  await expect(1, /would lock you out/, { users: { ana, ci } }, 'apply --prune --yes', { user: 'boss' })
  await expect(1, /would lock you out/, { api: { port: 2390 } }, 'apply --yes', { user: 'boss' })
  await expect(1, /no admin would be left/, { users: { ci } }, 'apply --prune --yes')
  await expect(0, /- user eve/, { users: { ana, ci, boss: ana } }, 'apply --prune --yes', { user: 'boss' })
  assert.equal(await scene.run('essaim user ls -q'), 'ana\nboss\nci')
  assert.match(await scene.run('essaim alert ls'), /pager/)
})

test('the plan names the tasks that a label or a grant stops', async () => {
  await scene.run(`essaim service create -q --name pinned --constraint node.labels.disk==SSD base:1 httpd -f
    essaim stack grant shop --image base --port 9100
    essaim user update ci --stack-add shop
    echo '{ services: { web: { image: "base:1", command: httpd -f, stop_grace_period: 0s, ports: ["9100:80"],
      deploy: { update_config: { monitor: 1ms } } } } }' | essaim stack deploy -c - shop`)
  const nodes = { m1: { labels: { disk: 'hdd' } } }
  await expect(1, /! the tasks of pinned stop on this node[^]*Nothing was changed/, { nodes }, 'apply')
  const stacks = { shop: { grants: { ports: [] } } }
  await expect(1, /! The service shop_web will be stopped[^]*Nothing was changed/, { stacks }, 'apply')
  await expect(0, /Made 2 changes/, { nodes, stacks }, 'apply --yes')
  await eventually('both to stop', async () => (await scene.run('docker ps -q')) === '')
})
