/** Runs the commands and stack files of the pages on scaling, schedules and image updates, with shorter periods. */
import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { after, before, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import type { Service } from '../../src/shared/api-types/swarm.ts'
import { DOCKER, eventually, PRODUCT, ROOT, runCommand, TestCluster, type TestHost } from '../kit/cluster.ts'
import { startRegistries } from '../kit/command-fixture.ts'
import { historySays } from '../kit/monitoring.ts'
import { commandsOf } from '../kit/page.ts'
import { runningTasksOf, tasksOf } from '../kit/service-tasks.ts'

const REGISTRY = '127.0.0.1:5001'

const directory = mkdtempSync(join(tmpdir(), 'e2auto-'))
let cluster: TestCluster
let m1: TestHost
let w1: TestHost

before(async () => {
  cluster = await TestCluster.start({ name: 'e2auto', prefix: '198.18.141', hosts: ['m1', 'w1'] })
  m1 = cluster.host('m1')
  w1 = cluster.host('w1')
  await cluster.formSwarm(['m1'])
  await cluster.importDemoImage('essaim/demo:1')
  await sh('essaim http enable')
})
after(async () => {
  rmSync(directory, { recursive: true, force: true })
  await cluster[Symbol.asyncDispose]()
})

async function sh(line = ''): Promise<string> {
  const PATH = `${PRODUCT}/bin:${dirname(DOCKER)}:${process.env['PATH'] ?? ''}`
  const env = { PATH, DOCKER_HOST: `unix://${m1.socket}`, DOCKER_CONFIG: directory }
  const { status, stdout, stderr } = await runCommand('sh', ['-ec', line], { env })
  assert.equal(status, 0, `${line}: ${stderr}`)
  return stdout.trim()
}

function commands(page: string): readonly string[] {
  return [...commandsOf(join(ROOT, 'docs/guides', page)).values()]
    .flat()
    .filter((line) => /^(essaim|docker) /.test(line))
}

async function deploy(page: string, change: (yaml: string) => string): Promise<void> {
  const [, yaml = ''] = /```yaml\n(.*?)```/s.exec(readFileSync(join(ROOT, 'docs/guides', page), 'utf8')) ?? []
  writeFileSync(join(directory, 'stack.yml'), change(yaml))
  await m1.docker('stack', 'deploy', '-c', join(directory, 'stack.yml'), 'app')
}

/** Asks only a few times per second, because most of these waits last several seconds. */
const until = (what: string, isDone: () => Promise<boolean>): Promise<boolean> =>
  eventually(what, () => delay(300).then(isDone))
const inspect = async (name: string): Promise<Service> => (await m1.api('GET', `/services/${name}`)).body as Service
/** The client rounds `--until` down to a whole second, so the limit must lie in the future. */
const events = (name: string): Promise<string> =>
  m1.docker('events', '--since', '1h', '--until=-1s', '--filter', `service=${name}`)
const running = (name: string, count: number): Promise<boolean> =>
  until(`${count} tasks of ${name}`, async () => (await runningTasksOf(m1, name)).length === count)
const completed = (name: string, count: number): Promise<boolean> =>
  until(
    `${count} runs of ${name}`,
    async () => (await tasksOf(m1, name)).filter(({ Status }) => Status.State === 'complete').length >= count,
  )

test('a scheduled job shows its next run, and runs immediately with --force', async () => {
  const [create, list, force] = commands('schedules.md')
  await sh(create)
  assert.match(await sh(list), /NEXT RUN\n.*backup.* 0[12]:00:00 UTC/)
  await sh(force)
  await completed('backup', 1)
  await historySays(m1, /^The job backup was started by hand$/m, /^A task of the job backup has completed$/m)
  assert.match(
    await sh('essaim service ps backup'),
    /backup: schedule 0 3 \* \* \* \(Europe\/Paris\): last run .* ago, next run/,
  )
  const refused = await m1.tryDocker('service', 'update', '--label-add', 'essaim.schedule=soon', 'backup')
  assert.match(refused.stderr, /label essaim.schedule: invalid schedule "soon"/)
})

test('a stack for swarm-cronjob runs unchanged, and keeps the logs of earlier runs', async () => {
  await deploy('schedules.md', (yaml) => yaml.replace('1h', '2s'))
  await completed('app_report', 2)
  assert.match(await m1.docker('service', 'logs', '--raw', 'app_report'), /sent\nsent/)
  assert.match(await events('app_report'), /schedule=started/)
  await historySays(m1, /^A task of the job app_report has completed$/m)
  await m1.docker('service', 'rm', 'app_report')
})

test('a busy task gets a second one when the labels are added, and another deployment keeps both', async () => {
  const busy = (yaml: string): string =>
    yaml
      .replace('70%', '10%')
      .replace(
        'deploy:',
        "command: sh -c 'while true; do true; done'\n    stop_grace_period: 0s\n    deploy:\n      resources: { limits: { cpus: '0.05' } }",
      )
  await deploy('scaling.md', (yaml) => busy(yaml).replaceAll('essaim.scale', 'unused'))
  await running('app_worker', 1)
  await deploy('scaling.md', busy)
  await running('app_worker', 2)
  assert.match(await events('app_worker'), /replicas.new=2, replicas.old=1, scale.reason=[\d.]+ CPUs/)
  await historySays(m1, /^app_worker was scaled from 1 to 2: [\d.]+ CPUs/m)
  await deploy('scaling.md', busy)
  assert.equal((await inspect('app_worker')).Spec.Mode?.Replicated?.Replicas, 2)
  await m1.docker('service', 'rm', 'app_worker')
})

test('a broken image in a private registry is rolled back, and a webhook at a worker brings the next one', async (t) => {
  t.after(await startRegistries(m1, directory))
  await sh(`docker login -u me -p secret ${REGISTRY}; docker create --name base essaim/demo:1`)
  const push = async (change: string): Promise<string> => {
    const output = await sh(
      `docker commit --change '${change}' base ${REGISTRY}/shop:stable; docker push ${REGISTRY}/shop:stable`,
    )
    return `${REGISTRY}/shop:stable@${/digest: (\S+)/.exec(output)![1]!}`
  }
  const image = async (): Promise<string | undefined> => (await inspect('shop')).Spec.TaskTemplate?.ContainerSpec?.Image
  const [create, ps, webhook] = commands('image-updates.md')
  const first = await push('ENV GREETING=one')
  await sh(
    create
      ?.replace('5m', '1s --update-monitor 1m --constraint node.role==manager')
      .replace('registry.example.org', REGISTRY),
  )
  await running('shop', 1)
  await push('CMD ["false"]')
  await until('the rollback', async () => /rolled back/.test((await inspect('shop')).ImageUpdateStatus!.Message))
  assert.equal(await image(), first)
  assert.match(await sh(ps), /shop: image: .* was rolled back/)

  await sh('essaim service update -d --auto-update webhook shop')
  const second = await push('ENV GREETING=two')
  const url = `http://${w1.address}${await sh(webhook)}`
  const status = (target: string, ...options: readonly string[]): Promise<string> =>
    cluster.curl(target, '-m', '60', '-o', '/dev/null', '-w', '%{http_code}', ...options)
  assert.equal(await status(url), '405')
  assert.equal(await status(url.replace(/\w+$/, 'a'.repeat(25)), '-X', 'POST'), '404')
  assert.equal(await status(url, '-d', '{"events":[]}'), '202')
  const flood = await status(`${url.replace(/\w+$/, 'a'.repeat(25))}?[1-60]`, '-X', 'POST', '--parallel')
  assert.match(flood, /429/)
  await until('the update', async () => (await image()) === second)
})

const get = (name: string, path = '/'): Promise<string> =>
  cluster.curl(`https://${w1.address}${path}`, '-k', '--fail', '-m', '60', '-H', `Host: ${name}.example.org`)

test('requests add tasks, which are removed after the quiet period', async () => {
  const [create, ps] = commands('scaling.md')
  await sh(create?.replace('--scale-requests 50', '--scale-requests 0.5'))
  await until('the maximum', async () => {
    await get('api', '/?[1-10]')
    return (await runningTasksOf(m1, 'api')).length === 4
  })
  assert.match(await sh(ps), /api: scaled from \d to 4, .* ago: [\d.]+ requests\/s, target 0.5/)
  await sh('essaim service update -d --scale-quiet 1s api')
  await running('api', 1)
  await historySays(m1, /^api was scaled from \d to 4: [\d.]+ requests\/s/m, /^api was scaled from \d to 1: ./m)
})

test('open requests add tasks', async () => {
  const flags = '--route poll.example.org=80 --scale-max 3 --scale-concurrency 2 --stop-grace-period 0s'
  const page = 'printf "#!/bin/sh\\nsleep 600" >/www/cgi-bin/wait; busybox chmod +x /www/cgi-bin/wait'
  await sh(`essaim service create --name poll ${flags} essaim/demo:1 sh -c '${page}; exec httpd -f -h /www'`)
  await until('the route', async () => (await get('poll')).includes('serves client'))
  const open = Promise.allSettled(Array.from({ length: 4 }, () => get('poll', '/cgi-bin/wait')))
  await running('poll', 2)
  assert.match(await sh('essaim service ps poll'), /scaled from 1 to 2, .*open requests, target 2/)
  await sh('essaim service rm poll')
  await open
})

test('a stopped service responds to the first request, even if it needs a while to listen', async () => {
  const [create] = commandsOf(join(ROOT, 'docs/guides/scaling.md')).get('Scale to zero') ?? []
  await sh(`${create!.replace('15m', '1s --stop-grace-period 0s')} sh -c 'sleep 2; exec httpd -f -h /www'`)
  for (let round = 0; round < 2; round += 1) {
    await until(
      'no task',
      async () => (await inspect('wiki')).ScalingStatus?.Replicas === 0 && (await tasksOf(m1, 'wiki')).length === 0,
    )
    assert.match(await get('wiki'), /serves client/)
  }
})
