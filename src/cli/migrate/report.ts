/** Formats what a migration would do. */
import { formatSize } from '../../shared/base/units.ts'
import { withoutDigest } from '../../shared/syntax/image-reference.ts'
import { toLines } from '../output/releases.ts'
import { renderTable } from '../output/table.ts'
import { sourceKey, type DataItem, type NewService } from './model.ts'
import type { PreparedMigration } from './prepare.ts'
import type { ImageChoice } from './transfer/images.ts'

type Row = readonly [kind: string, name: string, details: string]

export function formatPreparation(prepared: PreparedMigration): string {
  const { plan } = prepared
  const table = renderTable([
    ['KIND', 'NAME', 'DETAILS'],
    ...plan.services.map(toServiceRow),
    ...plan.data.map((item) => toDataRow(prepared, item)),
    ...listImages(prepared).map(toImageRow),
    ...plan.networks.map(({ Name }) => ['network', String(Name), '']),
    ...plan.files.map(({ kind, spec }) => [kind, spec.Name, '']),
    ...listLabelRows(prepared),
    ...listHttpRows(prepared),
  ])
  const nodes = [...plan.nodes.keys()].map((id) => formatNodePair(prepared, id))
  const size = formatSize(sumBytes(prepared))
  return toLines([
    ...table.trimEnd().split('\n'),
    '',
    `Nodes: ${nodes.join(', ')}`,
    `${size} to copy, while the services keep running. Then they pause for the last changes and their start.`,
    ...formatSection('Good to know:', plan.notes),
    ...formatSection('Cannot move:', plan.problems),
  ])
}

function toServiceRow({ spec, running }: NewService): Row {
  return ['service', spec.Name, running > 0 ? `pauses (${running} running)` : 'does not run']
}

function toDataRow(prepared: PreparedMigration, item: DataItem): Row {
  return [item.kind, item.target, `${formatSize(bytesOf(prepared, item))}, ${formatNodePair(prepared, item.from)}`]
}

function toImageRow(image: ImageChoice): Row {
  const name = withoutDigest(image.reference)
  if (image.kind === 'copy') return ['image', name, `${formatSize(image.bytes)}, copied`]
  return ['image', name, image.kind === 'registry' ? 'from its registry' : 'missing']
}

function listLabelRows({ input, plan }: PreparedMigration): readonly Row[] {
  return input.destination.nodes.flatMap(({ id, hostname }) =>
    Object.entries(plan.nodeLabels.get(id) ?? {}).map(([key, value]): Row => [
      'label',
      `${key}=${value}`,
      `on ${hostname}`,
    ]),
  )
}

function listHttpRows({ traefik, http }: PreparedMigration): readonly Row[] {
  if (traefik === undefined) return []
  const effect = http ? '; turns the ingress on' : ''
  return [['http', "Traefik's settings", `with ${traefik.certificates.length} certificates${effect}`]]
}

/** Returns each image once, even if several services use it. */
function listImages({ images }: PreparedMigration): readonly ImageChoice[] {
  const unique = new Map(images.values().map((image) => [image.kind === 'copy' ? image.id : image.reference, image]))
  return [...unique.values()]
}

const bytesOf = ({ input }: PreparedMigration, item: DataItem): number =>
  input.measurements.get(sourceKey(item))?.bytes ?? 0

function sumBytes(prepared: PreparedMigration): number {
  const ofData = prepared.plan.data.map((item) => bytesOf(prepared, item))
  const ofImages = listImages(prepared).map((image) => (image.kind === 'copy' ? image.bytes : 0))
  return [...ofData, ...ofImages].reduce((sum, bytes) => sum + bytes, 0)
}

function formatNodePair({ input, plan }: PreparedMigration, oldId: string): string {
  const old = input.survey.nodes.find(({ id }) => id === oldId)
  return `${old?.hostname} -> ${plan.nodes.get(oldId)?.hostname}`
}

function formatSection(title: string, lines: readonly string[]): readonly string[] {
  return lines.length === 0 ? [] : ['', title, ...lines.map((line) => `  - ${line}`)]
}
