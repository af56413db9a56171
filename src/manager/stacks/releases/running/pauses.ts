/** Tells the user for how long an update has made visitors wait, and how to avoid that. */
import { TaskState, type ReleaseStep, type Service } from '../../../../../proto/gen/objects.ts'
import { hasRoutes } from '../../../http-routes/http-services.ts'
import { listDependentRoutes } from '../../../task-rules/route-needs.ts'
import { stateOf } from '../../../task-rules/task-life.ts'
import { isStartFirst } from '../../../task-rules/update-status.ts'
import { runsDatabase, writableMounts } from '../../../volumes/index.ts'
import { changedAtMs } from '../model/observe.ts'
import type { Run } from '../run.ts'

/** To a visitor, a shorter pause only looks like a slow page. */
const NOTABLE_PAUSE_MS = 1_000

/** Adds a note if the service had no task for a while. Call it when its update has ended. */
export function notePause(run: Run, step: ReleaseStep, service: Service): void {
  if (!hasRoutes(service, run.view) && listDependentRoutes(run.view, service).length === 0) return
  const tasks = [...run.view.tasks({ serviceId: service.id })]
  const stopped = tasks.filter(
    ({ withdrawing, withdrawingSinceMs }) => withdrawing && withdrawingSinceMs >= step.startedAtMs,
  )
  const running = tasks.filter((task) => !task.withdrawing && stateOf(task) === TaskState.RUNNING)
  if (stopped.length === 0 || running.length === 0) return
  const pauseMs = Math.min(...running.map(changedAtMs)) - Math.max(...stopped.map((task) => task.withdrawingSinceMs))
  if (pauseMs < NOTABLE_PAUSE_MS) return
  const seconds = Math.round(pauseMs / 1_000)
  run.note(`the site paused for ${seconds} s while ${step.name} restarted, because ${explain(run, step, service)}`)
}

function explain(run: Run, { name }: ReleaseStep, service: Service): string {
  const advice = 'set deploy.update_config.order to start-first'
  if (runsDatabase(run.view, service)) return 'a database must stop before its successor starts'
  if (!isStartFirst(service)) {
    if (run.entryOf(name).hasOrder) return `its order is stop-first; if two versions may run concurrently, ${advice}`
    if (writableMounts(service.spec?.task).length > 0)
      return `it has a writable mount; if two tasks may share these files, as with uploads or SQLite, ${advice}`
  }
  return 'no node had the memory, CPU or host port for a second task'
}
