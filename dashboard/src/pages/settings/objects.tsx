/** Lists networks, images, secrets and configs, with the services that use them. No content of a secret is loaded. */
import type { ImageSummary } from '../../../../src/shared/api-types/images.ts'
import type { NetworkResource } from '../../../../src/shared/api-types/networks.ts'
import type { Config, Secret, TaskSpec } from '../../../../src/shared/api-types/swarm.ts'
import { ownerOf } from '../../../../src/shared/base/stack-labels.ts'
import { formatBytes } from '../../../../src/shared/base/units.ts'
import { api } from '../../api.ts'
import { href, useParam } from '../../app/router.ts'
import { useServices } from '../../data/cluster.ts'
import { useLive } from '../../data/live.ts'
import { useMay, useVisibleOnly } from '../../data/user.ts'
import { ActionButton, ActionDialog, Ago, compareNames, Empty, Loaded, Name } from '../../ui/index.ts'
import { Section, Table, type Column } from '../../ui/index.ts'
import { CreateNetwork, CreatePayload, type PayloadKind } from './create.tsx'
import { useIngressUse } from './ingress-secrets.ts'

const LISTED_USERS = 4

/** Returns a function that returns the names of the services whose tasks refer to one of the given ids. */
function useUsers(listIds: (task: TaskSpec) => readonly (string | undefined)[]) {
  const services = useServices().data ?? []
  return (...ids: readonly string[]): readonly string[] =>
    services
      .filter(({ Spec }) => listIds(Spec.TaskTemplate ?? {}).some((id) => id !== undefined && ids.includes(id)))
      .map(({ Spec }) => Spec.Name ?? '')
      .sort(compareNames)
}

function UsedBy({ names }: { readonly names: readonly string[] }) {
  const visibleOnly = useVisibleOnly()
  if (names.length === 0) return <span class="muted">No service{visibleOnly}</span>
  return (
    <>
      {names
        .slice(0, LISTED_USERS)
        .map((name, index) => [index > 0 && ', ', <Name name={name} url={href('services', name)} />])}
      {names.length > LISTED_USERS && ` and ${names.length - LISTED_USERS} more`}
    </>
  )
}

const sortByName = <Row,>(rows: readonly Row[], toName: (row: Row) => string): readonly Row[] =>
  rows.toSorted((a, b) => compareNames(toName(a), toName(b)))

export function Networks() {
  const networks = useLive('GET /networks', { on: ['network'] })
  const findUsers = useUsers(({ Networks }) => Networks?.map(({ Target }) => Target) ?? [])
  const formatKind = ({ Driver, Ingress, Internal, Options }: NetworkResource): string =>
    [Driver, Ingress && 'for published ports', Internal && 'internal', 'encrypted' in (Options ?? {}) && 'encrypted']
      .filter(Boolean)
      .join(', ')
  const columns: readonly Column<NetworkResource>[] = [
    { title: 'Name', cell: (network) => <Name name={network.Name} /> },
    { title: 'Kind', cell: formatKind, wideOnly: true },
    { title: 'Subnet', cell: ({ IPAM }) => IPAM.Config?.map(({ Subnet }) => Subnet).join(', '), wideOnly: true },
    { title: 'Used by', cell: ({ Id, Ingress }) => !Ingress && <UsedBy names={findUsers(Id)} /> },
    {
      title: '',
      cell: ({ Id, Ingress, Labels }) =>
        !Ingress &&
        findUsers(Id).length === 0 && (
          <ActionButton action="remove-network" target={Id} role="deployer" stack={ownerOf(Labels)} class="quiet small">
            Remove
          </ActionButton>
        ),
    },
  ]
  const empty = <Empty title={`No networks${useVisibleOnly()}`}>Each stack gets one when it is deployed.</Empty>
  const [action] = useParam('action')
  const [target] = useParam('target')
  const chosen = networks.data?.find((network) => [network.Id, network.Name].includes(target))
  const create = (
    <ActionButton action="create-network" role="deployer">
      Create a network
    </ActionButton>
  )
  return (
    <Section title="Networks" summary="Services on the same network reach each other by name." actions={create}>
      <Loaded live={networks}>
        {(all) => {
          const rows = sortByName(
            all.filter(({ Scope }) => Scope === 'swarm'),
            (network) => network.Name,
          )
          return <Table label="Networks" columns={columns} rows={rows} rowKey={({ Id }) => Id} empty={empty} />
        }}
      </Loaded>
      {action === 'create-network' && <CreateNetwork />}
      {action === 'remove-network' && chosen && <RemoveNetwork network={chosen} />}
    </Section>
  )
}

function RemoveNetwork({ network }: { readonly network: NetworkResource }) {
  return (
    <ActionDialog
      title={`Remove the network ${network.Name}`}
      confirm="Remove"
      command={['essaim', 'network', 'rm', network.Name]}
      loses="Versions of services that used it can no longer be restored."
      run={() => api.call('DELETE /networks/{id}', { params: { id: network.Id } })}
    />
  )
}

const formatImageName = ({ RepoTags, RepoDigests, Id }: ImageSummary): string =>
  RepoTags?.join(', ') || (RepoDigests?.[0] ?? Id).replace(/(sha256:.{12}).*/, '$1')

export function Images() {
  const images = useLive('GET /images/json', { on: ['image'], everyMs: 60_000 })
  const findUsers = useUsers(({ ContainerSpec }) => ContainerSpec?.Image?.split('@') ?? [])
  const listNames = ({ Id, RepoTags, RepoDigests }: ImageSummary): readonly string[] =>
    [Id, ...(RepoTags ?? []), ...(RepoDigests ?? [])].map((name) => name.replace(/.*@/, ''))
  const columns: readonly Column<ImageSummary>[] = [
    { title: 'Name', cell: (image) => <Name name={formatImageName(image)} />, sortBy: formatImageName },
    { title: 'Used by', cell: (image) => <UsedBy names={findUsers(...listNames(image))} />, wideOnly: true },
    {
      title: 'Built',
      cell: ({ Created }) => <Ago at={Created * 1_000} />,
      sortBy: (row) => row.Created,
      wideOnly: true,
    },
    { title: 'Size', cell: ({ Size }) => formatBytes(Size), sortBy: ({ Size }) => Size, number: true },
  ]
  const [none, summary] = useMay('admin')
    ? ['This manager has no images', 'The images on the manager that responds. Other nodes have their own.']
    : [
        'You have loaded no images here',
        'The images that you have loaded onto this manager. Only admins see the others.',
      ]
  const empty = <Empty title={none}>Each node pulls an image when a task needs it.</Empty>
  return (
    <Section title="Images" summary={summary}>
      <Loaded live={images}>
        {(all) => {
          const rows = sortByName(all, formatImageName)
          return <Table label="Images" columns={columns} rows={rows} rowKey={({ Id }) => Id} empty={empty} />
        }}
      </Loaded>
    </Section>
  )
}

export function SecretsAndConfigs() {
  return (
    <>
      <Payloads kind="secret" title="Secrets" summary="Only the tasks that use a secret can read it." />
      <Payloads kind="config" title="Configs" summary="Files that the cluster puts into containers." />
    </>
  )
}

interface PayloadProps {
  readonly kind: PayloadKind
  readonly title: string
  readonly summary: string
}

function Payloads({ kind, title, summary }: PayloadProps) {
  const payloads = useLive(`GET /${kind}s`, { on: [kind], everyMs: 60_000 })
  const findUsers = useUsers(({ ContainerSpec: container }) => [
    ...(container?.Secrets?.map(({ SecretID }) => SecretID) ?? []),
    ...(container?.Configs?.map(({ ConfigID }) => ConfigID) ?? []),
  ])
  const toName = ({ Spec }: Secret | Config): string => Spec.Name ?? ''
  const describeIngressUse = useIngressUse()
  const showUsers = (row: Secret | Config) => {
    const names = findUsers(row.ID)
    const ofIngress = kind === 'secret' ? describeIngressUse(toName(row)) : ''
    if (ofIngress === '') return <UsedBy names={names} />
    return [ofIngress, names.length > 0 && ['; ', <UsedBy names={names} />]]
  }
  const columns: readonly Column<Secret | Config>[] = [
    { title: 'Name', cell: (row) => <Name name={toName(row)} /> },
    { title: 'Used by', cell: showUsers },
    { title: 'Created', cell: ({ CreatedAt }) => <Ago at={CreatedAt} />, wideOnly: true },
    {
      title: '',
      cell: (row) =>
        findUsers(row.ID).length === 0 && (
          <ActionButton action={`remove-${kind}`} target={toName(row)} role="deployer" class="quiet small">
            Remove
          </ActionButton>
        ),
    },
  ]
  const empty = <Empty title={`No ${kind}s${useVisibleOnly()}`} command={`essaim ${kind} create NAME FILE`} />
  const [action] = useParam('action')
  const create = (
    <ActionButton action={`create-${kind}`} role="deployer">
      Create a {kind}
    </ActionButton>
  )
  return (
    <Section title={title} summary={summary} actions={create}>
      <Loaded live={payloads}>
        {(all) => (
          <Table label={title} columns={columns} rows={sortByName(all, toName)} rowKey={toName} empty={empty} />
        )}
      </Loaded>
      {action === `create-${kind}` && <CreatePayload kind={kind} />}
      <RemovePayload kind={kind} />
    </Section>
  )
}

function RemovePayload({ kind }: Pick<PayloadProps, 'kind'>) {
  const [action] = useParam('action')
  const [name] = useParam('target')
  if (action !== `remove-${kind}`) return null
  return (
    <ActionDialog
      title={`Remove the ${kind} ${name}`}
      confirm="Remove"
      command={['essaim', kind, 'rm', name]}
      loses="Its content is deleted, and versions of services that used it can no longer be restored."
      run={() => api.call(`DELETE /${kind}s/{id}`, { params: { id: name } })}
    />
  )
}
