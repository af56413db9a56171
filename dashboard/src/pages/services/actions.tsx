/** The actions on a service: scale, change the image or the limits, restart, roll back, and open a shell. */
import { useState } from 'preact/hooks'
import type { ServiceVersion } from '../../../../src/shared/api-types/history.ts'
import type { Service, ServiceSpec } from '../../../../src/shared/api-types/swarm.ts'
import { useParam } from '../../app/router.ts'
import {
  ActionButton,
  ActionDialog,
  Field,
  formatCount,
  formatImage,
  formatTime,
  Loaded,
  serviceNameOf,
  serviceStackOf,
} from '../../ui/index.ts'
import { FieldChanges } from '../history/list.tsx'
import { StopButtons, StopDialog } from '../stacks/stops.tsx'
import { ReleaseDialogs } from '../stacks/releases.tsx'
import { ResourcesDialog } from './resources.tsx'
import { ShellDialog } from './shell.tsx'
import { CONTAINER_FILES, update } from './update.ts'
import { useFollowsReleases, useVersions } from './versions.tsx'

interface Props {
  readonly service: Service
}

export function ServiceButtons({ service }: Props) {
  const actions = { scale: 'Scale', image: 'Change image', restart: 'Restart', rollback: 'Roll back', shell: 'Shell' }
  return (
    <>
      {serviceStackOf(service) !== '' && <StopButtons services={[service]} />}
      {Object.entries(actions)
        .filter(([action]) => action !== 'scale' || service.Spec.Mode?.Replicated)
        .map(([action, title]) => (
          <ActionButton action={action} role="deployer">
            {title}
          </ActionButton>
        ))}
    </>
  )
}

export function ServiceDialogs({ service }: Props) {
  const [action] = useParam('action')
  const followsReleases = useFollowsReleases(service)
  if (action === 'scale') return <ScaleDialog service={service} />
  if (action === 'image') return <ImageDialog service={service} />
  if (action === 'resources') return <ResourcesDialog service={service} />
  if (action === 'restart') return <RestartDialog service={service} />
  if (action === 'stop' || action === 'start')
    return <StopDialog action={action} stack={serviceStackOf(service)} service={serviceNameOf(service)} />
  if (action === 'shell') return <ShellDialog service={service} />
  if (followsReleases) return <ReleaseDialogs stack={serviceStackOf(service)} service={serviceNameOf(service)} />
  return action === 'rollback' && followsReleases === false ? <RollbackDialog service={service} /> : null
}

function ScaleDialog({ service }: Props) {
  const name = serviceNameOf(service)
  const current = service.Spec.Mode?.Replicated?.Replicas ?? 0
  const [text, setText] = useState(String(current))
  const Replicas = Number(text)
  const stops = text !== '' && Replicas === 0 && current > 0
  return (
    <ActionDialog
      title={`Scale ${name}`}
      command={['essaim', 'service', 'scale', `${name}=${text}`]}
      confirm="Scale"
      loses={stops && 'The service stops. Its volumes are kept.'}
      disabled={!service.Spec.Mode?.Replicated}
      run={() => update(service, (spec) => ({ ...spec, Mode: { Replicated: { Replicas } } }))}
    >
      <Field
        label="Number of tasks"
        hint={
          service.ScalingStatus
            ? 'This service scales by itself, so the number may change again.'
            : `It has ${formatCount(current, 'task')} now.`
        }
      >
        <input
          type="number"
          min={0}
          required
          value={text}
          onInput={({ currentTarget }) => setText(currentTarget.value)}
        />
      </Field>
    </ActionDialog>
  )
}

function ImageDialog({ service }: Props) {
  const name = serviceNameOf(service)
  const [text, setText] = useState(
    service.Spec.TaskTemplate?.ContainerSpec?.Image?.replace(/(:[^/:@]+)@.*/, '$1') ?? '',
  )
  const Image = text.trim()
  const change = ({ TaskTemplate: task, ...spec }: ServiceSpec): ServiceSpec => ({
    ...spec,
    TaskTemplate: { ...task, ContainerSpec: { ...task?.ContainerSpec, Image } },
  })
  return (
    <ActionDialog
      title={`Change the image of ${name}`}
      command={['essaim', 'service', 'update', '--image', Image, name]}
      confirm="Update"
      run={() => update(service, change, { resolvesImage: true })}
    >
      <Field label="Image" hint={`The same tag gets its newest image. ${CONTAINER_FILES}`}>
        <input required spellcheck={false} value={text} onInput={({ currentTarget }) => setText(currentTarget.value)} />
      </Field>
    </ActionDialog>
  )
}

/** A forced update restarts a service, and runs a job. */
export function RestartDialog({ service }: Props) {
  const name = serviceNameOf(service)
  const isJob = service.JobStatus !== undefined
  const change = ({ TaskTemplate: task, ...spec }: ServiceSpec): ServiceSpec => ({
    ...spec,
    TaskTemplate: { ...task, ForceUpdate: (task?.ForceUpdate ?? 0) + 1 },
  })
  return (
    <ActionDialog
      title={`${isJob ? 'Run' : 'Restart'} ${name}`}
      command={['essaim', 'service', 'update', '--force', name]}
      confirm={isJob ? 'Run now' : 'Restart'}
      run={() => update(service, change)}
    >
      <p>{isJob ? 'The job runs once more.' : `Its tasks are replaced as in an update. ${CONTAINER_FILES}`}</p>
    </ActionDialog>
  )
}

/** Returns the newest version that differs from the current one, and that no rollback has replaced. */
function findDefaultTarget(versions: readonly ServiceVersion[]): ServiceVersion | undefined {
  const good = versions.filter(({ Current }, at) => !Current && versions[at + 1]?.IsRollback !== true)
  return good.findLast(({ RollbackChanges }) => RollbackChanges.length > 0) ?? good.at(-1) ?? versions.at(-2)
}

function RollbackDialog({ service }: Props) {
  const name = serviceNameOf(service)
  const [target, setTarget] = useParam('target')
  const versions = useVersions(service)
  const earlier = versions.data?.filter(({ Current }) => !Current).reverse() ?? []
  const version = earlier.find(({ Number }) => String(Number) === target) ?? findDefaultTarget(versions.data ?? [])
  const chosen = version?.Number
  const choice = (
    <Field label="Version">
      <select value={String(chosen)} onChange={({ currentTarget }) => setTarget(currentTarget.value)}>
        {earlier.map(({ Number, Image, Time }) => (
          <option value={String(Number)}>
            {Number}: {formatImage(Image)}, {formatTime(Time)}
          </option>
        ))}
      </select>
    </Field>
  )
  return (
    <ActionDialog
      title={`Roll back ${name}`}
      command={['essaim', 'service', 'rollback', ...(chosen === undefined ? [] : ['--to', String(chosen)]), name]}
      confirm="Roll back"
      disabled={chosen === undefined}
      run={() => update(service, (spec) => spec, { rollback: chosen })}
    >
      <Loaded live={versions}>
        {() =>
          version === undefined ? <p>This service has no earlier version.</p> : [choice, <Effect version={version} />]
        }
      </Loaded>
    </ActionDialog>
  )
}

function Effect({ version: { RollbackChanges: changes } }: { readonly version: ServiceVersion }) {
  return (
    <div class="field">
      <span>What would change</span>
      {changes.length === 0 ? <p>Nothing: this version has the same settings.</p> : <FieldChanges changes={changes} />}
      <span class="muted small">Data in volumes is not rolled back. {CONTAINER_FILES}</span>
    </div>
  )
}
