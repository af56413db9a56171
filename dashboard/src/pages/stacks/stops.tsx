/** Stops, starts and restarts a stack, or one of its services. */
import type { StackAction } from '../../../../src/shared/api-types/stops.ts'
import type { Service } from '../../../../src/shared/api-types/swarm.ts'
import { describeUnrepeated } from '../../../../src/shared/releases/repeats.ts'
import { api } from '../../api.ts'
import { ActionButton, ActionDialog } from '../../ui/index.ts'

const VERBS = { stop: 'Stop', start: 'Start', restart: 'Restart' } as const

const EXPLANATIONS = {
  stop: 'The containers keep their files, and stay stopped until somebody starts them.',
  start: 'The containers that are stopped or have ended start again, after the services that they depend on.',
  restart:
    'The containers stop, and start again with their files. So do those that have ended. This applies no changes of the Compose file.',
} as const

const hasFinished = ({ JobStatus, ServiceStatus }: Service): boolean =>
  JobStatus === undefined && ServiceStatus?.DesiredTasks === 0 && ServiceStatus.CompletedTasks > 0

/** Shows the buttons that would change at least one of these services. */
export function StopButtons({ services }: { readonly services: readonly Service[] }) {
  const mayRun = ({ StopStatus, ServiceStatus, ScalingStatus, ScheduleStatus, JobStatus }: Service): boolean => {
    if ((ServiceStatus?.RunningTasks ?? 0) > 0) return true
    const desiresTasks = JobStatus === undefined && (ServiceStatus?.DesiredTasks ?? 0) > 0
    return StopStatus === undefined && (desiresTasks || ScalingStatus !== undefined || ScheduleStatus !== undefined)
  }
  const isStopped = services.some(({ StopStatus }) => StopStatus !== undefined)
  return (
    <>
      {(isStopped || services.some(hasFinished)) && (
        <ActionButton action="start" role="deployer" class={isStopped ? 'primary' : ''}>
          Start
        </ActionButton>
      )}
      {services.some(mayRun) && (
        <ActionButton action="stop" role="deployer">
          Stop
        </ActionButton>
      )}
    </>
  )
}

interface StopDialogProps {
  readonly action: StackAction
  readonly stack: string
  /** The full name. Default: all services of the stack. */
  readonly service?: string
}

export function StopDialog({ action, stack, service }: StopDialogProps) {
  const Services = service === undefined ? [] : [service.replace(`${stack}_`, '')]
  const run = async (): Promise<string | undefined> => {
    const { Unrepeated } = await api.call(`POST /stacks/{name}/${action}`, {
      params: { name: stack },
      body: { Services },
    })
    return Unrepeated?.map((name) => `${describeUnrepeated({ stack, service: name })}.`).join(' ')
  }
  return (
    <ActionDialog
      title={`${VERBS[action]} ${service ?? stack}`}
      confirm={VERBS[action]}
      command={['essaim', 'stack', action, stack, ...Services]}
      loses={action === 'stop' && 'Its routes respond with 503, and pushes to a repository wait.'}
      run={run}
    >
      <p>{EXPLANATIONS[action]}</p>
    </ActionDialog>
  )
}
