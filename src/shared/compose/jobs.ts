/**
 * Gives a job's `triggers` their meaning in a cluster. A job with a schedule becomes a scheduled job. Any other becomes
 * a service without replicas, from which `essaim stack run` takes its settings. No deployment runs either.
 */
import type { Conversion } from './conversion.ts'
import type { ComposeService, JobSchedule } from './schema.ts'

/** A `Rewrite`. */
export function applyTriggers(
  service: ComposeService,
  name: string,
  conversion: Conversion,
): ComposeService | undefined {
  const { refuse, warn } = conversion
  checkDependencies(conversion, name, service)
  if (service.triggers === undefined) return undefined

  const place = `services.${name}.triggers`
  const { manual, schedule: schedules = [] } = service.triggers
  const [schedule] = schedules
  if (manual === undefined && schedule === undefined) refuse(place, 'a job needs manual: true or a schedule')
  if (schedules.length > 1) refuse(`${place}.schedule`, 'a job has one schedule; add a job that extends this one')
  if (manual === false) warn(`${place}.manual`, 'has no effect in a cluster: "essaim stack run" can run every job')

  // As in `docker compose run`, a manual run publishes no ports.
  if (schedule === undefined) return { deploy: { replicas: 0 }, ports: undefined }
  const labels = toScheduleLabels(conversion, `${place}.schedule[0]`, schedule)
  // `scheduledJob` adds the mode. A failed run is not repeated before its next time.
  return { deploy: { labels, restart_policy: { condition: 'none' } } }
}

function checkDependencies({ services, refuse }: Conversion, name: string, service: ComposeService): void {
  for (const other of service.depends_on?.keys() ?? []) {
    if (services.get(other)?.triggers === undefined) continue
    refuse(
      `services.${name}.depends_on`,
      `the job ${other} runs only by its own triggers; remove it here, or move it to services`,
    )
  }
}

function toScheduleLabels({ refuse }: Conversion, place: string, schedule: JobSchedule): Record<string, string> {
  const { cron = '', timezone } = schedule
  if (cron === '') refuse(place, 'needs a cron expression, such as "0 3 * * *"')
  if (schedule.concurrency === 'queue')
    refuse(`${place}.concurrency`, 'a run is skipped while the previous one has not ended; write forbid')
  if (schedule.missed_fires === 'skip')
    refuse(`${place}.missed_fires`, 'one run makes up for all missed runs; write one')
  return { 'essaim.schedule': cron, ...(timezone && { 'essaim.schedule.timezone': timezone }) }
}
