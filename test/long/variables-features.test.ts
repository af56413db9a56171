/** New values and rollbacks change nothing but what their variables say, whatever else the project uses. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import type { Release, ReleasePlan } from '../../src/shared/api-types/releases.ts'
import { ESSAIM_SOCKET } from '../../src/shared/base/engine-sockets.ts'
import { GitScene } from '../kit/git.ts'

const PROJECT = `
x-app: &app
  healthcheck: { disable: true }
  stop_grace_period: 100ms
  deploy: { update_config: { monitor: 1s } }
services:
  web:
    <<: *app
    build: { dockerfile_inline: "FROM base:1\\nVOLUME /state" }
    hostname: \${HOST:-one}
    env_file: .env
    secrets: [token]
    volumes: [./tracked:/tracked, ./local:/local, './conf:/conf:ro', /var/run/docker.sock:/var/run/docker.sock]
  db: { <<: *app, image: 'base:1', hostname: '\${HOST:-one}', volumes: ['data:/data'] }
  setup: { <<: *app, image: 'base:1', command: [sh, -c, 'echo run >>/data/runs'], volumes: ['data:/data'] }
volumes: { data: {} }
secrets: { token: { environment: TOKEN } }
`
const FILES = { 'compose.yaml': PROJECT, 'tracked/a': 'tracked\n', conf: 'conf\n' }
const DEPLOY = 'cd mine; essaim stack deploy --untracked copy shop'
let scene: GitScene

const run = (script: string): Promise<string> => scene.run(`exec 2>&1\n${script}`)
const runForJson = async (script: string) =>
  JSON.parse(await scene.run(`${script} --format json || true`)) as { Plan: ReleasePlan; Release: Release }
const readWeb = (): Promise<string> =>
  run(`essaim exec shop_web sh -c 'test -S /var/run/docker.sock &&
    echo $(hostname) $KEY $(cat /run/secrets/token) $(cat /tracked/a /local/b /conf /state/c)'`)
const readDatabase = (): Promise<string> =>
  run(
    `essaim exec shop_db cat /data/runs; docker service inspect -f {{.Spec.TaskTemplate.ContainerSpec.Image}} shop_db`,
  )

before(async () => {
  scene = await GitScene.start('values', ['m1'], {
    prepare: async ({ host, socket }) => {
      await host.run(['ln', '-s', socket, ESSAIM_SOCKET])
    },
  })
  scene.commit('shop', FILES)
  await run(`git clone -q shop.git mine; cd mine; mkdir local; echo local >local/b
    echo KEY=k1 >.env; TOKEN=t1 essaim stack env set shop TOKEN`)
  const { Plan } = await runForJson(DEPLOY)
  await run(`${DEPLOY} --confirm ${Plan.Token!}
    essaim exec shop_web sh -c 'echo kept >/state/c; echo written >/local/b'`)
})
after(() => scene[Symbol.asyncDispose]())

test('builds, volumes, project files, images, setup services and the socket survive new values and rollbacks', async () => {
  const database = await readDatabase()
  await run(`printf 'FROM base:1\\nENV NEW=1' | essaim build --quiet --tag base:1 -`)
  const steps = [
    ['env set --apply shop KEY=k2 TOKEN=t2', 'one k2 t2'],
    ['env set --apply shop HOST=two KEY=k3', 'two k3 t2'],
    ['rollback shop', 'one k3 t2'],
    ['rollback --old-variables shop 1', 'one k1 t1'],
  ] as const
  for (const [command, values] of steps) {
    const result = await runForJson(`essaim stack ${command}`)
    assert.partialDeepStrictEqual(result, { Release: { State: 'complete' } }, JSON.stringify(result))
    assert.equal(await readWeb(), `${values} tracked written conf kept`, command)
    assert.equal(await readDatabase(), database, command)
  }
  assert.equal(await run('essaim stack env ls --format "{{.Name}}={{.Value}}" shop'), 'TOKEN=t1')
})

test('applying asks before it undoes a change that was made with docker', async () => {
  await run('docker service update --detach --env-add KEY=hand shop_web')
  assert.match(
    await run('! essaim stack env set --apply shop KEY=k4'),
    /undo these manual changes: environment.KEY of shop_web.*env apply shop --confirm/s,
  )
})

test('a rollback with data and old variables restores a volume together with its password', async () => {
  await run('mkdir vault')
  for (const version of [1, 2]) {
    const app = {
      build: { dockerfile_inline: `FROM base:1\nENV VERSION=${version}` },
      environment: ['PASSWORD'],
      volumes: ['data:/data'],
      healthcheck: { disable: true },
      stop_grace_period: '100ms',
      deploy: { update_config: { monitor: '1s' } },
    }
    scene.users.write('vault/compose.yaml', JSON.stringify({ services: { app }, volumes: { data: {} } }))
    await run(`cd vault; essaim stack env set vault PASSWORD=p${version}; essaim stack deploy vault
      essaim exec vault_app sh -c 'echo $PASSWORD >/data/password'`)
  }
  await run('essaim stack rollback --data --old-variables --yes vault')
  assert.equal(await run(`essaim exec vault_app sh -c 'echo $PASSWORD $(cat /data/password)'`), 'p1 p1')
  assert.equal(await run('essaim stack env ls --format {{.Value}} vault'), 'p1')
})
