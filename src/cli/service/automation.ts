/** Shows the status of a service's autoscaling, schedule and image updates. */
import { humanDuration } from '../../shared/base/units.ts'
import type { CommandSpec } from '../command.ts'
import type { ServiceObject } from '../swarm-types.ts'

/** Returns `2026-03-01 03:00:00 UTC`, or '' for a service without a schedule. */
export function formatNextRun({ ScheduleStatus }: ServiceObject): string {
  const time = ScheduleStatus?.NextRun
  return time === undefined ? '' : `${time.slice(0, 19).replace('T', ' ')} UTC`
}

/** Returns the lines that `service ps` prints below its table. */
export function automationLines(service: ServiceObject, nowMs: number): readonly string[] {
  const { ScalingStatus: scaling, ScheduleStatus: schedule, ImageUpdateStatus: image } = service
  const ago = (time: string): string => `${humanDuration((nowMs - Date.parse(time)) / 1000).toLowerCase()} ago`
  const lines: string[] = []
  if (scaling) {
    const { Replicas, PreviousReplicas, Reason, DecidedAt } = scaling
    lines.push(
      Replicas === PreviousReplicas
        ? Reason
        : `scaled from ${PreviousReplicas} to ${Replicas}, ${ago(DecidedAt)}: ${Reason}`,
    )
  }
  if (schedule) {
    const { Schedule, LastRun, LastSkip } = schedule
    const last = LastRun === undefined ? 'no run yet' : `last run ${ago(LastRun)}`
    lines.push(`schedule ${Schedule}: ${last}, next run ${formatNextRun(service) || 'not planned yet'}`)
    if (LastSkip !== undefined) lines.push(`skipped a run ${ago(LastSkip)}, because an earlier one had not ended`)
  }
  if (image) lines.push(`image: ${image.Message}`)
  return lines.map((line) => `${service.Spec.Name}: ${line}`)
}

export const webhookCommand: CommandSpec = {
  name: 'webhook',
  arguments: '<service>',
  help: 'Print the URL path that starts an image update of a service (Essaim only)',
  options: [{ flags: '--rotate', help: 'Create a new path; the old one stops working' }],
  async run(cli, [reference = ''], options) {
    const { Path } = await cli
      .client()
      .call('POST /services/{id}/webhook', { params: { id: reference }, query: { rotate: options['rotate'] === true } })
    cli.stdout.write(`${Path}\n`)
    return 0
  },
}
