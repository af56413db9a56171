/** The earlier versions of a service, and the way back to each. */
import type { ServiceVersion } from '../../../../src/shared/api-types/history.ts'
import { hasOwnReleases } from '../../../../src/shared/api-types/releases.ts'
import type { Service } from '../../../../src/shared/api-types/swarm.ts'
import { useLive, type Live } from '../../data/live.ts'
import {
  ActionButton,
  Ago,
  formatImage,
  formatSentence,
  Loaded,
  Section,
  serviceStackOf,
  Table,
  type Column,
} from '../../ui/index.ts'
import { FieldChanges } from '../history/list.tsx'
import { Releases } from '../stacks/releases.tsx'

export const useVersions = ({ ID }: Service): Live<readonly ServiceVersion[]> =>
  useLive('GET /services/{id}/versions', { params: { id: ID }, on: ['service'], everyMs: 60_000 })

/** Returns whether the releases of its stack are the service's history. Undefined until that is known. */
export function useFollowsReleases(service: Service): boolean | undefined {
  const name = serviceStackOf(service)
  const { data, error } = useLive(name === '' ? undefined : 'GET /stacks/{name}/releases', {
    params: { name },
    on: ['service'],
  })
  return name === '' || error ? false : data && hasOwnReleases(data)
}

const COLUMNS: readonly Column<ServiceVersion>[] = [
  { title: 'Version', cell: ({ Number }) => Number },
  { title: 'When', wideOnly: true, cell: ({ Time }) => <Ago at={Time} /> },
  {
    title: 'What changed',
    cell: ({ Cause, User, Changes }) => (
      <>
        {formatSentence(User ? `${Cause} by ${User}` : Cause)}
        <FieldChanges changes={Changes} />
      </>
    ),
  },
  { title: 'Image', wideOnly: true, cell: ({ Image }) => <code class="muted">{formatImage(Image)}</code> },
  {
    title: '',
    number: true,
    cell: ({ Current, Number }) =>
      Current ? (
        <span class="muted">Current</span>
      ) : (
        <ActionButton action="rollback" target={String(Number)} role="deployer" class="small">
          Roll back to {Number}
        </ActionButton>
      ),
  },
]

export function Versions({ service }: { readonly service: Service }) {
  const followsReleases = useFollowsReleases(service)
  if (followsReleases === undefined) return null
  return followsReleases ? <Releases stack={serviceStackOf(service)} /> : <OwnVersions service={service} />
}

function OwnVersions({ service }: { readonly service: Service }) {
  return (
    <Section title="Versions" summary="The cluster keeps the last ten. Scaling and restarts do not make a version.">
      <Loaded live={useVersions(service)}>
        {(versions) => (
          <Table
            label="Versions"
            columns={COLUMNS}
            rows={versions.toReversed()}
            rowKey={({ Number }) => String(Number)}
          />
        )}
      </Loaded>
    </Section>
  )
}
