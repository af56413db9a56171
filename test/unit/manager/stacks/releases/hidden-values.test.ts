/** Plans and the history show the names of variables instead of their values. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { withContainer } from '../../../../../src/manager/stacks/releases/model/specs.ts'
import type { ReleaseChange } from '../../../../../src/shared/api-types/releases.ts'
import { toRollback } from '../../../../sim/release-scene.ts'
import { apply, convert, deploy, toDeployment, type Project } from '../../../shared/access/projects.ts'
import { Team } from '../../../shared/access/team.ts'

const RULE = 'traefik.http.routers.r.rule'
const COMMAND = { command: 'serve --workers 1 --password ${PW}' }
const SHOWN_COMMAND = '["serve","--workers","1","--password","${PW}"]'

const project = (web: object, env: string): Project => ({ services: { web }, files: { '.env': env } })

const listValues = ({ Changes }: { readonly Changes: readonly ReleaseChange[] }): readonly unknown[] =>
  Changes.flatMap(({ Fields = [] }) => Fields.map(({ Before, After }) => [Before, After]))

/** The keys of a service, and what a plan shows when PW changes. */
const PLACES: readonly (readonly [string, object, string])[] = [
  ['a command', COMMAND, SHOWN_COMMAND],
  ['a word of an entrypoint', { entrypoint: ['db', '-p${PW:-none}'] }, '["db","-p${PW}"]'],
  ['a health check', { healthcheck: { test: ['CMD', 'ping', '$PW'] } }, '["CMD","ping","${PW}"]'],
  ['a label', { labels: ['url=https://db/?id=x${PW}y'] }, 'https://db/?id=x${PW}y'],
  ['a URL', { command: ['redis://:${PW}@db', '--password=${PW}'] }, '["redis://:${PW}@db","--password=${PW}"]'],
  ['a label of the service', { deploy: { labels: { token: '${PW}' } } }, '${PW}'],
  ['an option of a log driver', { logging: { driver: 'syslog', options: { tag: '${PW}' } } }, '${PW}'],
  ['a variable that another one uses', { command: ['${URL}'] }, '["${URL}"]'],
]

for (const [place, web, shown] of PLACES)
  test(`a password of one character is hidden in ${place}`, async () => {
    const team = await Team.start()
    const withPassword = (value: string): Project => project(web, `PW=${value}\nURL=db://:\${PW}@db`)
    await deploy(team, withPassword('1'))
    const expected = [[shown, `${shown} (new value)`]]
    assert.deepEqual(listValues(await team.scene.plan(toDeployment(team, withPassword('2')))), expected)
    assert.deepEqual(listValues(await deploy(team, withPassword('2'))), expected)
    await team.setVariables('admin', { PW: '3' })
    assert.deepEqual(listValues(await apply(team)), expected)
  })

test('a rollback hides the values of both releases', async () => {
  const team = await Team.start()
  await deploy(team, project({ labels: { key: 'a-${PW}' } }, 'PW=one'))
  await deploy(team, project({ labels: { key: 'b-${PW}' } }, 'PW=two'))
  assert.deepEqual(listValues(await team.scene.deploy(toRollback(1))), [['b-${PW}', 'a-${PW}']])
})

test('tags, ports, domains and texts without variables stay readable', async () => {
  const team = await Team.start()
  const toProject = (number: number): Project => {
    const web = {
      image: 'app:${RELEASE}',
      command: ['--listen=${DOMAIN}:${HTTP_PORT}'],
      entrypoint: [`start${number}`],
      deploy: { labels: { [RULE]: 'Host(`${SITE}`) && Header(`key`, `${PW}`)' } },
      expose: [80],
    }
    const env = `RELEASE=${number}\nDOMAIN=${number}.test\nHTTP_PORT=8${number}\nSITE=www${number}.test\nPW=test`
    return project(web, env)
  }
  await deploy(team, toProject(1))
  const { Changes } = await team.scene.plan(toDeployment(team, toProject(2)))
  assert.deepEqual(
    Changes[0]?.Fields?.map(({ After }) => After),
    ['app:2', 'Host(`www2.test`) && Header(`key`, `${PW}`)', '["--listen=2.test:82"]', '["start2"]'],
  )
})

test('the history hides a password that an earlier version has stored, even if the text ends within it', async () => {
  const team = await Team.start()
  await deploy(team, project(COMMAND, 'PW=first'))
  await deploy(team, project(COMMAND, 'PW=second'))
  const Fields = [{ Field: 'command', Before: '["--password","first"]', After: '["--password","seco…' }]
  const changesJson = JSON.stringify([{ Action: 'update', Kind: 'service', Name: 'shop_web', Fields }])
  await team.scene.write((view) =>
    view.update('releaseContent', { ...(view.get('releaseContent', 'shop/2') ?? assert.fail()), changesJson }),
  )
  const [newest = assert.fail()] = await team.scene.history()
  assert.deepEqual(listValues(newest), [[SHOWN_COMMAND, `${SHOWN_COMMAND} (new value)`]])
})

test("a command from Docker's client is hidden completely, because its variables are unknown", async () => {
  const team = await Team.start()
  await deploy(team, project(COMMAND, 'PW=first'))
  await team.scene.update('shop_web', (spec) => withContainer(spec, { args: ['--password', 'second'] }))
  await team.scene.run(10_000)
  const [recorded = assert.fail()] = await team.scene.history()
  assert.deepEqual(listValues(recorded), [[SHOWN_COMMAND, '(new value)']])
  assert.deepEqual(listValues(await deploy(team, project(COMMAND, 'PW=third'))), [['(old value)', SHOWN_COMMAND]])
})

test('the error for a password with a quote does not repeat the command', async () => {
  const team = await Team.start()
  assert.throws(
    () => convert(team, project(COMMAND, `PW="it's-secret"`)),
    ({ message }: Error) => message.includes('quote') && !message.includes('secret'),
  )
})

test('the log of a crash hides a stored password, which no client knows', async () => {
  const team = await Team.start()
  // The simulated program logs "exits with 3".
  await team.setVariables('admin', { PW: 'exits' })
  const web = { ...COMMAND, environment: { EXITS: 3 }, restart: 'always', scale: 1 }
  // A service may crash while the database of its stack starts.
  const services = { web, db: { image: 'postgres:17', scale: 1 } }
  const begun = await team.scene.begin(toDeployment(team, { services }))
  const readLines = async () => {
    await team.scene.run(3_000)
    return (await team.scene.get(begun, true)).Steps.flatMap(({ Crash }) => Crash?.Lines ?? [])
  }
  await readLines()
  assert.equal((await readLines())[0], '${PW} with 3')
})
