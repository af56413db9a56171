/** Shows why a service crashes, without a visit to its logs. */
import type { Service, Task } from '../../../../src/shared/api-types/swarm.ts'
import { api } from '../../api.ts'
import { href } from '../../app/router.ts'
import { useTasks } from '../../data/cluster.ts'
import { useLoader } from '../../data/live.ts'
import { LastLines, Section, serviceNameOf, useNow } from '../../ui/index.ts'
import { describeTask } from './explain.ts'

/** Enough for a stack trace. */
const LINES = 15
/** A task in a crash loop runs for moments, so a failure is shown for this long even if its replacement runs. */
const RECENT_MS = 60_000

/** Returns the task with the status of its last failure, which its node may have followed with a restart. */
function toFailure(task: Task): Task | [] {
  const { Status } = task
  if (Status.State === 'failed') return task
  const exit = Status.Process?.LastExit
  return exit?.Err === undefined ? [] : { ...task, Status: { ...Status, ...exit, State: 'failed' } }
}

function findCrashed(tasks: readonly Task[], service: Service, nowMs: number): Task | undefined {
  const { RunningTasks = 0, DesiredTasks = 0 } = service.ServiceStatus ?? {}
  const failed = tasks.filter(({ ServiceID }) => ServiceID === service.ID).flatMap(toFailure)
  const [last] = failed.sort((a, b) => Date.parse(b.Status.Timestamp) - Date.parse(a.Status.Timestamp))
  return last && (RunningTasks < DesiredTasks || nowMs - Date.parse(last.Status.Timestamp) < RECENT_MS)
    ? last
    : undefined
}

export function Crash({ service }: { readonly service: Service }) {
  const task = findCrashed(useTasks().data ?? [], service, useNow())
  const { data: lines } = useLoader<readonly string[]>(task && `crash ${service.ID}`, async (signal) => {
    const filters = { service: [service.ID] }
    const last = findCrashed(await api.call('GET /tasks', { query: { filters }, signal }), service, 0)
    const query = { service: [service.ID], task: last?.ID, tail: LINES }
    const found: string[] = []
    for await (const { Lines = [] } of api.lines('GET /logs', { query, signal }))
      found.push(...Lines.map(({ Text }) => Text))
    return found
  })
  if (task === undefined || !lines?.length) return null
  const name = serviceNameOf(service)
  const all = (
    <a class="button" href={href('services', name, { tab: 'logs' })}>
      All logs
    </a>
  )
  return (
    <Section title={`A task of ${name} has failed`} summary={describeTask(task, service).reason} actions={all}>
      <LastLines label={`The last lines of ${name}`} lines={lines} />
    </Section>
  )
}
