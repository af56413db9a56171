/**
 * Causes incidents with real containers, and checks what `essaim status`, `essaim history` and alerts say about them.
 */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import type { AlertMessage, AlertNotice, ClusterStatus, Problem } from '../../src/shared/api-types/status.ts'
import type { Received } from '../kit/alert-receiver.ts'
import { failure, shell } from '../kit/backup-cluster.ts'
import { eventually, ROOT, TestCluster, type TestHost } from '../kit/cluster.ts'
import { commandsOf } from '../kit/page.ts'

const PAGE = commandsOf(join(ROOT, 'docs/guides/monitoring.md'))
const TIMEOUT_MS = 180_000
const create = (name: string, options: string, script = 'trap exit TERM; sleep 9999 & wait', node = 'm2'): string =>
  `docker service create -dq --name ${name} --constraint node.hostname==${node} --no-healthcheck --no-resolve-image ` +
  `--restart-delay 3s ${options} --entrypoint sh app:1 -c '${script}'`

/** By the name of the problem's subject. */
const INCIDENTS: Readonly<Record<string, RegExp>> = {
  greedy: /^Service greedy crashes repeatedly: it runs out of memory \(limit 16 MiB\) \(on m2\)/,
  crasher: /^Service crasher crashes repeatedly: it exits with code 3 \(on m2\)/,
  paused: /^Service paused has paused its update, because a task has failed: it exits with code 4/,
  report: /^Job report has failed: it exits with code 5/,
  huge: /^Service huge runs 0 of 1 task: no suitable node .*insufficient memory/,
  site: /^Route site\/site serves no requests: .*nowhere/,
  cluster: /^Backups are off for 1 volume/,
  w1: /^The disk of node w1 is nearly full/,
  m1: /^Node m1 is down.*if one more manager fails, the majority is lost/,
}

/** The rollback is over when it has succeeded, so only the history names it. */
const EXPECTED_EVENTS = [
  /greedy.* failed: it ran out of memory/,
  /crasher.* failed: it exited with status 3[^]*cannot reach the database/,
  /released was rolled back/,
  /w1 has a nearly full disk/,
]

let cluster: TestCluster
let [m1, m2, m3, w1] = [] as unknown as [TestHost, TestHost, TestHost, TestHost]
let receiverLog: string
/** The ids of the alerts that each incident has had when it is fully developed. */
const alerted = new Map<Problem, readonly string[]>()

const readStatus = async (host: TestHost) => (await host.api('GET', '/status')).body as ClusterStatus
const listReceived = (to: string): readonly Received[] =>
  readFileSync(receiverLog, 'utf8')
    .split('\n')
    .slice(0, -1)
    .map((line) => JSON.parse(line) as Received)
    .filter((message) => message.to === to)
const listMessages = (): readonly AlertNotice[] =>
  listReceived('POST /hook/sesame').flatMap(({ body }) => (JSON.parse(body) as AlertMessage).Alerts)

/** A message may arrive twice, so only different ids count. */
function listAlertIds(problemId: string, state: AlertMessage['State']): readonly string[] {
  const messages = listMessages().filter(({ Problem, State }) => Problem?.ID === problemId && State === state)
  return [...new Set(messages.map(({ ID }) => ID))]
}

function waitForIncidents(names: readonly string[] = Object.keys(INCIDENTS)): Promise<readonly Problem[]> {
  return eventually(
    'status to name each incident',
    async () => {
      const { Problems } = await readStatus(m3)
      return names.map((name) => {
        const found = Problems.find(({ Subject, Message }) => Subject.Name === name && INCIDENTS[name]!.test(Message))
        return found ?? assert.fail(`${name} is not among ${JSON.stringify(Problems.map(({ Message }) => Message))}`)
      })
    },
    TIMEOUT_MS,
  )
}

async function waitForHistory(patterns: readonly RegExp[]): Promise<void> {
  const check = async (): Promise<string> => {
    const history = await shell(m3, 'essaim history')
    for (const pattern of patterns) assert.match(history, pattern)
    return history
  }
  await eventually('the history to name each cause', check, TIMEOUT_MS)
}

const isOpen = ({ ID }: Problem): boolean => listAlertIds(ID, 'firing').length > listAlertIds(ID, 'resolved').length

async function waitForAlerts(names: readonly string[]): Promise<void> {
  for (const problem of await waitForIncidents(names)) {
    await eventually(`the alert "${problem.Message}"`, async () => isOpen(problem))
    alerted.set(problem, listAlertIds(problem.ID, 'firing'))
  }
}

before(async () => {
  const hosts = ['m1', 'm2', 'm3', 'w1']
  cluster = await TestCluster.start({ name: 'e2inc', prefix: '198.18.191', hosts, flags: ['--alert-delay', '6'] })
  m1 = cluster.host('m1')
  m2 = cluster.host('m2')
  m3 = cluster.host('m3')
  w1 = cluster.host('w1')
  await w1.killDaemon('SIGTERM')
  await w1.host.run(['mount', '-t', 'tmpfs', '-o', 'size=100m', 'disk', w1.dataRoot])
  await w1.startDaemon()
  await cluster.formSwarm(['m1', 'm2', 'm3'])
  await cluster.importDemoImage('app:1', [m1, m2])
  receiverLog = join(w1.host.stateDir, 'receiver.log')
  const receiver = [process.execPath, join(ROOT, 'test/kit/alert-receiver.ts'), w1.address, '8025', '2525']
  w1.host.spawn(receiver, { logFile: receiverLog })
  await shell(m2, 'docker swarm update --task-history-limit 20', 'essaim http enable')
})
after(() => cluster[Symbol.asyncDispose]())

test('a healthy cluster has no problems, and alert test reaches a webhook and a mail server', async () => {
  const status = PAGE.get("Check the cluster's health")![0]!
  assert.equal(await eventually('no problems', () => shell(m2, status)), 'No problems on 4 nodes with 0 services.')
  const addresses = {
    'https://example.org/hook': `http://${w1.address}:8025/hook/sesame`,
    'https://hooks.slack.com/services/T0/B0/KEY': `--type slack http://${w1.address}:8025/slack`,
    'smtp://user:password@mail.example.org:587': `smtp://${w1.address}:2525`,
    'https://hc-ping.com/KEY': `http://${w1.address}:8025/beat`,
  }
  const toLocal = (line: string): string => Object.entries(addresses).reduce((all, pair) => all.replace(...pair), line)
  const lines = ['Get alerts', 'Notice when the whole cluster is dead'].flatMap((heading) => PAGE.get(heading)!)
  await shell(m2, ...lines.filter((line) => line.startsWith('essaim alert add')).map(toLocal))
  const output = await eventually('the receiver', () => shell(m3, ...lines.filter((line) => !line.includes(' add '))))
  assert.match(output, /json: sent\nslack: sent\nemail: sent\nheartbeat: sent/)
  assert.doesNotMatch(output + (await m2.docker('info', '--format', '{{json .}}')), /sesame/)
  assert.match(listReceived('mail')[0]!.body, /RCPT TO:<you@example.org>[^]*Subject: \[Essaim\] Test/)
  assert.match(await failure(m2, 'essaim alert add ftp://example.org'), /invalid URL: use https:/)
  assert.match(await failure(m2, 'essaim alert add --name json http://example.org'), /json already exists/)
  assert.equal(await shell(m2, 'essaim alert rm slack'), 'slack')
})

test('status and http status name a route whose requests fail', async () => {
  const labels = [
    'enable=true',
    'http.routers.deaf.rule=Host(`deaf`)',
    'http.services.deaf.loadbalancer.server.port=80',
  ]
  await shell(m2, create('deaf', labels.map((label) => `-l 'traefik.${label}'`).join(' ')))
  const pattern = /Route deaf\/deaf has responded to \d+% of the last minute's requests with a server error/
  // The rate of errors sinks without requests, so they continue while each command is asked.
  const visit = (): Promise<unknown> => cluster.curl(m2.address, '--header', 'Host: deaf').catch(() => undefined)
  await eventually('status to name the route', async () => {
    await visit()
    return (await readStatus(m3)).Problems.some(({ Message }) => pattern.test(Message))
  })
  await eventually('http status to name the route', async () => {
    await visit()
    return pattern.test(await shell(m2, 'essaim http status'))
  })
  await shell(m2, 'docker service rm deaf')
})

test('status names the cause of each incident in words, and each sends an alert', async () => {
  await shell(
    m2,
    create('greedy', '--limit-memory 16m', 'exec tail /dev/zero'),
    create('crasher', '', 'echo cannot reach the database; exit 3'),
    create('report', '--mode replicated-job --restart-condition none', 'exit 5'),
    create('huge', '--reserve-memory 900G'),
    create('db', '--mount src=db-data,dst=/data', undefined, 'm1'),
    create('paused', '--restart-condition none', 'test -z "$BAD" || exit 4; trap exit TERM; sleep 9999 & wait'),
    create('released', '', 'test -z "$BAD" || exit 6; trap exit TERM; sleep 9999 & wait'),
    create(
      'site',
      "-l 'traefik.http.routers.site.rule=Host(`site`)' -l traefik.http.routers.site.middlewares=nowhere " +
        '-l traefik.enable=true -l traefik.http.services.site.loadbalancer.server.port=80',
    ),
  )
  await eventually('the first tasks', async () =>
    /(?=[^]*^db 1\/1)(?=[^]*^paused 1\/1)(?=[^]*^released 1\/1)/m.test(
      await m2.docker('service', 'ls', '--format', '{{.Name}} {{.Replicas}}'),
    ),
  )
  const update = 'docker service update -dq --env-add BAD=1 --update-monitor 5m'
  await shell(m2, `${update} paused`, `${update} --update-failure-action rollback released`)
  await w1.host.run(['fallocate', '-l', '96M', join(w1.dataRoot, 'ballast')])
  // m1 has led so far. It sends the first alerts, and the next leader must not send them under new ids.
  await waitForAlerts(Object.keys(INCIDENTS).filter((name) => name !== 'm1'))
  await waitForHistory(EXPECTED_EVENTS)
  await m1.host.kill()
  await waitForAlerts(['m1'])
  assert.deepEqual(alerted.keys().find(({ Kind }) => Kind === 'node-down')?.Services, ['db'])
  const deadNode = /CRITICAL +Node m1 is down.*\n +Affected: db\n +Check the machine/
  await eventually('the text of status', async () => deadNode.test(await failure(m2, 'essaim status >&2')))
  // `docker info` does not wait long for the manager.
  await eventually('docker info', async () =>
    /WARNING: Job report has failed/.test((await m2.tryDocker('info')).stderr),
  )
})

test('after a restart of all daemons, status and history still name each cause', async () => {
  await Promise.all([m2, m3, w1].map((host) => host.killDaemon('SIGTERM')))
  await Promise.all([m2, m3, w1].map((host) => host.startDaemon()))
  await waitForIncidents()
  await waitForHistory([...EXPECTED_EVENTS, /m1 went down/])
})

test('when the causes are removed, each incident has had one alert and one recovery with the same id', async () => {
  await cluster.startAgain(m1)
  await w1.host.run(['rm', join(w1.dataRoot, 'ballast')])
  for (const line of [
    ...['greedy', 'report', 'huge', 'site'].map((name) => `docker service rm ${name} || ! docker service ps ${name}`),
    'docker service update -dq --env-rm BAD --update-monitor 1s paused',
    'docker service scale -d crasher=0',
    'docker service update -dq --label-add essaim.backup=false db',
  ])
    await eventually(line, async () => (await shell(m2, line), true))
  assert.equal(alerted.size, Object.keys(INCIDENTS).length)
  for (const [problem, ids] of alerted) {
    const { ID, Kind, Message } = problem
    await eventually(`the recovery of "${Message}"`, async () => !isOpen(problem), TIMEOUT_MS)
    assert.ok(listAlertIds(ID, 'resolved').includes(ids.at(-1)!), Message)
    // Only the proxies know of this one, and their restart may take longer than this test's short delay.
    if (Kind !== 'route-invalid') assert.deepEqual(listAlertIds(ID, 'firing'), ids, Message)
    // On a slow machine, others may have come and gone once before they became permanent.
    if (['job-failed', 'disk-full', 'no-backup', 'replicas-missing'].includes(Kind))
      assert.equal(ids.length, 1, Message)
  }
  await eventually('no problems', () => shell(m2, 'essaim status >&2'))
  await eventually('a recovery by mail', async () => listReceived('mail').some(({ body }) => /\] Resolved/.test(body)))
  assert.ok(listReceived('GET /beat').length > 1, 'the leader calls the heartbeat URL')
})

test('a manager that has lost the majority says so, and sends an alert', async () => {
  const before = listMessages().length
  await Promise.all([m1, m2].map((host) => host.host.kill()))
  const pattern = /Manager m3 has no majority, because it cannot reach m[12], m[12]/
  await eventually('the status', async () => pattern.test((await readStatus(m3)).Problems[0]?.Message ?? ''))
  const isSent = async (): Promise<boolean> =>
    listMessages()
      .slice(before)
      .some(({ Problem, State }) => Problem?.Kind === 'no-majority' && State === 'firing')
  await eventually('the alert', isSent)
})
