/** The keys of Compose 5.8 on a real cluster: `jobs`, `umask`, `use_service_name_alias`, and those of `pre_start`. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { eventually, TestCluster } from '../kit/cluster.ts'
import { Shell } from '../kit/shell.ts'

const PROJECT = `
services:
  web:
    image: app:1
    entrypoint: [sh, -c]
    command: [umask >/tmp/mask; sleep 1000]
    umask: 0027
    stop_grace_period: 0s
    volumes: ['data:/data:ro']
    networks:
      proxy: { use_service_name_alias: false, aliases: [front] }
    deploy: { update_config: { monitor: 1s } }
    pre_start:
      - command: [umask >/data/step]
        volumes: ['data:/data']
jobs:
  tick:
    image: app:1
    command: [echo, ticked]
    triggers: { schedule: ['@every 10s'] }
  report:
    build: { dockerfile_inline: 'FROM app:1' }
    command: [sh, -c, 'echo run >>/data/runs; cat /data/runs']
    volumes: ['data:/data']
    networks: [proxy]
    depends_on: [web]
    triggers: { manual: true }
volumes: { data: }
networks:
  proxy: { external: true }
`
const DEPLOY = 'essaim stack deploy shop 2>&1'

let cluster: TestCluster
let sh: Shell

before(async () => {
  cluster = await TestCluster.start({ name: 'e2jobs', hosts: ['m1'] })
  sh = new Shell(cluster.host('m1'))
  await cluster.formSwarm(['m1'])
  await cluster.importDemoImage('app:1')
  sh.write('compose.yaml', PROJECT)
})
after(async () => {
  sh[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

const inWeb = (script: string): Promise<string> =>
  sh.run(`docker exec $(docker ps -qf name=shop_web.1) sh -c '${script}'`)

test('the error about an external network of one node has the commands that fix it', async () => {
  const { stdout } = await sh.try(`docker network create proxy && ${DEPLOY}`)
  const fix = /not in the right scope.*"(docker network rm .*)"/.exec(stdout)?.[1]
  assert.ok(fix, stdout)
  await sh.run(fix)
  assert.match(await sh.run(DEPLOY), /is complete/)
})

test("a service's umask applies to its process, to exec, and to a step that inherits its entrypoint", async () => {
  assert.equal(await inWeb('cat /tmp/mask; umask; cat /data/step'), '0027\n0027\n0027')
})

test('a manual job runs only with stack run, and a scheduled job at its time', async () => {
  assert.equal(await sh.run('essaim stack run shop report </dev/null'), 'run')
  await eventually('the scheduled run', async () => (await sh.run('docker service logs shop_tick')).includes('ticked'))
  assert.match(await sh.run(DEPLOY), /Nothing to change/)
})

test('without use_service_name_alias, only the other names of a service resolve', async () => {
  const script = 'for name in front web; do if nslookup -type=a $name. >/dev/null; then echo $name; fi; done'
  assert.equal(await sh.run(`essaim stack run shop report sh -c '${script}' </dev/null`), 'front')
})

test('a service gets the default umask again when the key is removed', async () => {
  sh.write('compose.yaml', PROJECT.replace('umask: 0027', ''))
  await sh.run(DEPLOY)
  assert.equal(await inWeb('cat /tmp/mask'), '0022')
})
