/** Runs the commands of docs/guides/variables.md on the page's own example, and checks what the page promises. */
// Needs: sops age-keygen
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { parseEnv } from 'node:util'
import { TestCluster } from '../kit/cluster.ts'
import { commandsOf } from '../kit/page.ts'
import { TestUsers } from '../kit/users.ts'

const PAGE = join(import.meta.dirname, '../../docs/guides/variables.md')
const TEXT = readFileSync(PAGE, 'utf8')
const COMMANDS = commandsOf(PAGE)

/** A block of code whose first line is a comment with its file's name. */
const EXAMPLE_FILE = /^```\w+\n# (\S+)\n([^`]+)/gm
const ROW_WITH_VALUE = /^\| `(\w+)` \| `(\w+)=(\S+)` \|/gm

test('the guide to variables works as written', async () => {
  await using cluster = await TestCluster.start({ name: 'varpage', hosts: ['m1'] })
  const m1 = cluster.host('m1')
  using users = new TestUsers(cluster, m1)
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('base:1')])
  const run = (directory: string, script: string) => users.run('local', `exec 2>&1\ncd ${directory}\n${script}`)
  const follow = (heading: string, directory = 'shop', setup = '') =>
    run(directory, setup + '\n' + (COMMANDS.get(heading)?.join(' && ') ?? assert.fail(`no commands in "${heading}"`)))
  const readValue = async (service: string, name: string) =>
    parseEnv(await m1.docker('exec', `shop_${service}.1`, 'env'))[name]
  const readWeb = async () => [await readValue('web', 'VERSION'), await readValue('web', 'SESSION_KEY')]

  await run('.', 'mkdir shop image')
  for (const version of [1, 2]) {
    users.write('image/Dockerfile', `FROM base:1\nENV VERSION=${version}\nSTOPSIGNAL SIGKILL\nCMD ["sleep", "1000"]`)
    await run('image', `essaim build -t shop:${version} .`)
  }
  for (const [, name = '', content = ''] of TEXT.matchAll(EXAMPLE_FILE)) users.write(`shop/${name}`, content)
  await run('shop', 'git init -q; git add compose.yaml; git -c user.name=Ada -c user.email=ada@shop commit -qm Shop')
  await run('.', 'git clone -q shop bob')

  await follow('Store the values')
  const rows = [...TEXT.matchAll(ROW_WITH_VALUE)]
  assert.equal(rows.length, 6)
  for (const [, service = '', name = '', value] of rows) assert.equal(await readValue(service, name), value)
  assert.equal(await readValue('web', 'SMTP_PASSWORD'), undefined)

  await follow('Add a variable that no file has')
  assert.equal(await readValue('web', 'SENTRY_DSN'), 'https://sentry.example.org/1')
  assert.equal(await readValue('mailer', 'SENTRY_DSN'), undefined)
  assert.equal(await readValue('mailer', 'SMTP_PORT'), '465')

  const containers = await m1.docker('ps', '-q')
  await follow("Deploy from a colleague's checkout", 'bob')
  assert.equal(await m1.docker('ps', '-q'), containers)
  assert.doesNotMatch(await run('bob', 'TAG=2 essaim stack diff shop'), /--confirm/)
  users.write('bob/.env', 'DEBUG=1')
  assert.match(await run('bob', '! essaim compose up -d'), /not in git: DEBUG/)
  assert.doesNotMatch(await run('bob', 'essaim stack diff --confirm local-variables shop'), /needs --confirm/)

  // Both effects appear under one question, but the standing consent accepts only its own.
  await run('bob', "sed -i '/mailer:/,/mailer.env/d' compose.yaml")
  assert.match(
    await run('bob', '! essaim compose up -d --confirm local-variables'),
    /^Variables may get the wrong values:\n- .*DEBUG.*\n- .*would get them: SMTP_PASSWORD/m,
  )

  await follow('Change a value')
  assert.deepEqual(await readWeb(), ['2', 'rotated'])
  await follow('Roll back the code')
  assert.deepEqual(await readWeb(), ['1', 'rotated'])
  assert.match(await run('shop', '! essaim stack env apply shop'), /earlier values of TAG/)
  await follow('Undo a bad value')
  assert.deepEqual(await readWeb(), ['1', 's3cret'])
  const stored = await follow('Who can read the values')
  assert.match(stored, /SESSION_KEY.*s3cret/)
  assert.doesNotMatch(stored, /TAG/)

  await follow('Encrypt the file')
  await run('shop', 'git -c user.name=Ada -c user.email=ada@shop commit -qm Secrets; git clone -q . ../ci')
  assert.doesNotMatch(await run('ci', 'cat secrets.yaml'), /hunter3/)
  await assert.rejects(follow('Deploy them from CI', 'ci'), /Failed to get the data key/)
  const log = await follow('Deploy them from CI', 'ci', 'export SOPS_AGE_KEY="$(cat ../ci.key)"')
  assert.doesNotMatch(log, /hunter3/)
  assert.equal(await m1.docker('exec', 'shop_web.1', 'sh', '-c', 'echo "$SESSION_KEY"'), 'pa$$ #1')
  assert.equal(await readValue('mailer', 'SMTP_PASSWORD'), 'hunter3')
})
