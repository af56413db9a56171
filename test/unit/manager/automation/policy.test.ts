import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Cluster } from '../../../../proto/gen/objects.ts'
import { FEATURE_LEVEL } from '../../../../src/shared/base/feature-level.ts'
import { checkAutomation } from '../../../../src/manager/automation/index.ts'
import { JOB, specOf, withImage, type SpecChanges } from './leader.ts'

const CLUSTER = Cluster.fromPartial({ featureLevel: FEATURE_LEVEL })

const REFUSED: readonly (readonly [Record<string, string>, RegExp, SpecChanges?])[] = [
  [{ 'essaim.scale.mini': '1' }, /mini: unknown label; use essaim.scale.min, /],
  [{ 'essaim.scale.min': '-1' }, /min: invalid value "-1"; use a whole number from 0/],
  [{ 'essaim.scale.min': '3', 'essaim.scale.max': '2' }, /max: .* from 3/],
  [{ 'essaim.scale.max': '2' }, /max: needs a target/],
  [{ 'essaim.scale.cpu': '70%' }, /max: missing/],
  [{ 'essaim.scale.cpu': '70' }, /a percentage such as 70%/],
  [{ 'essaim.scale.requests': '0' }, /a number above 0/],
  [{ 'essaim.scale.memory': '70%' }, /reservation or limit/],
  [{ 'essaim.scale.memory': '256' }, /at least 1M/],
  [{ 'essaim.scale.quiet': '5' }, /such as 5m/],
  [{ 'essaim.scale.min': '1' }, /only replicated services/, JOB],
  [{ 'essaim.schedule': '@daily' }, /needs the mode replicated-job or global-job/],
  [{ 'essaim.schedule': '61 * * * *' }, /minute: 61/, JOB],
  [{ 'essaim.schedule': '0 0 30 2 *' }, /no date matches/, JOB],
  [{ 'essaim.schedule': '2030-01-01T00:00:00' }, /invalid schedule/, JOB],
  [{ 'essaim.schedule': '@every 10ms' }, /@every needs a duration from 1s/, JOB],
  [{ 'essaim.schedule': '@daily', 'essaim.schedule.timezone': 'Paris' }, /timezone: unknown time zone/, JOB],
  [{ 'essaim.schedule': '@daily', 'essaim.schedule.overlap': 'no' }, /use skip, allow, replace/, JOB],
  [{ 'swarm.cronjob.enable': 'true' }, /swarm.cronjob.schedule: missing/],
  [{ 'essaim.shedule': '@daily' }, /did you mean essaim.schedule/, JOB],
  [{ 'essaim.update': 'true' }, /"webhook" or a duration/],
  [{ 'essaim.update': '5m' }, /a job needs a schedule/, JOB],
  [{ 'essaim.update': '5m' }, /no tag to follow/, withImage(`host:5000/app@sha256:${'1'.repeat(64)}`)],
]

for (const [labels, message, changes] of REFUSED) {
  test(`${JSON.stringify(labels)} is refused with ${message.source}`, () => {
    assert.throws(() => checkAutomation(specOf(labels, changes), CLUSTER), { code: 'bad-label', message })
  })
}

test('labels on the containers instead of the service cause a warning', () => {
  const spec = specOf({}, { task: { runtime: { $case: 'container', value: { labels: { 'essaim.update': '5m' } } } } })
  assert.match(checkAutomation(spec, CLUSTER).join(), /deploy.labels/)
})

test("swarm-cronjob's labels cause warnings if they are unknown, or need credentials that the service lacks", () => {
  const labels = { enable: 'true', schedule: '@daily', 'registry-auth': 'true', later: '1' }
  const spec = specOf(Object.fromEntries(Object.entries(labels).map(([key, value]) => [`swarm.cronjob.${key}`, value])))
  assert.match(
    checkAutomation(spec, CLUSTER).join(),
    /swarm.cronjob.later.*registry-auth: the service has no credentials/,
  )
})
