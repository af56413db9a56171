/** The main settings of a service. The values of variables are never shown: somebody may be looking at the screen. */
import type { Service } from '../../../../src/shared/api-types/swarm.ts'
import { formatBytes } from '../../../../src/shared/base/units.ts'
import { useMay } from '../../data/user.ts'
import {
  ActionButton,
  Command,
  Copyable,
  Facts,
  formatCores,
  formatTime,
  Section,
  serviceNameOf,
} from '../../ui/index.ts'

const list = (lines: readonly string[] | null | undefined) =>
  lines?.length ? lines.map((line) => <div class="mono service-reason">{line}</div>) : undefined

function formatResources(
  amounts: { readonly NanoCPUs?: number; readonly MemoryBytes?: number } | null | undefined,
): string {
  const { NanoCPUs = 0, MemoryBytes = 0 } = amounts ?? {}
  return (
    [NanoCPUs && formatCores(NanoCPUs / 1e9), MemoryBytes && formatBytes(MemoryBytes)].filter(Boolean).join(', ') ||
    'None'
  )
}

export function Settings({ service }: { readonly service: Service }) {
  const { ContainerSpec: container, Resources, Placement } = service.Spec.TaskTemplate ?? {}
  const image = container?.Image ?? ''
  const facts = {
    Image: <Copyable text={image} shown={image.replace(/(sha256:\w{12})\w+$/, '$1')} />,
    'Reserved per task': formatResources(Resources?.Reservations),
    'Limit per task': formatResources(Resources?.Limits),
    Constraints: list(Placement?.Constraints),
    Ports: list(
      service.Endpoint.Ports?.map(
        (port) => `${port.PublishedPort ?? ''} → ${port.TargetPort ?? ''}/${port.Protocol ?? 'tcp'}`,
      ),
    ),
    Mounts: list(container?.Mounts?.map(({ Source, Type, Target }) => `${Source || (Type ?? '')} → ${Target ?? ''}`)),
    Variables: list(container?.Env?.map((line) => line.replace(/=.*/s, ''))),
    Secrets: list(container?.Secrets?.map(({ SecretName }) => SecretName ?? '')),
    Configs: list(container?.Configs?.map(({ ConfigName }) => ConfigName ?? '')),
    Schedule: service.ScheduleStatus?.Schedule,
    'Last automatic scaling': service.ScalingStatus?.Reason,
    'Automatic updates': service.ImageUpdateStatus?.Message,
    Created: formatTime(service.CreatedAt),
    Id: <Copyable text={service.ID} />,
  }
  const change = (
    <ActionButton action="resources" role="deployer">
      Change limits
    </ActionButton>
  )
  return (
    <Section title="Settings" actions={change}>
      <Facts facts={facts} />
      {!useMay('deployer') && <p class="muted">Only the stack's deployers see its mounts, secrets and configs.</p>}
      <p class="muted">This command shows all settings:</p>
      <Command command={['essaim', 'service', 'inspect', '--pretty', serviceNameOf(service)]} />
    </Section>
  )
}
