/** Decides whether the cluster's state has changed enough to be saved between its scheduled backups. Pure. */
import { hash } from 'node:crypto'
import { ReleaseState, type Backup, type Release, type Service } from '../../../proto/gen/objects.ts'
import { SAVED_CHANGES_LEVEL } from '../../shared/base/feature-level.ts'
import type { ObjectKind, ObjectKinds, ReadView } from '../store/index.ts'

/** The shortest time between two backups for changes. It limits their cost while changes keep coming. */
const SAVE_PERIOD_MS = 45_000
/** A backup waits this long for a release to end, because a restored cluster would resume a half-done release. */
const RELEASE_WAIT_MS = 60_000

const isOpen = ({ state }: Release): boolean => state === ReleaseState.RUNNING || state === ReleaseState.REVERTING
const toVersion = ({ meta }: ObjectKinds[ObjectKind]): number | undefined => meta?.version

/**
 * The part of each kind of object that users would miss after a restore. It leaves out what the cluster writes all the
 * time by itself, or the state would be saved every minute.
 */
const VALUABLE_PARTS: { readonly [Kind in ObjectKind]: ((object: ObjectKinds[Kind]) => unknown) | undefined } = {
  cluster: ({ spec, rootCa, unlockKey, http, backup, api, alerts }) => [
    [spec, rootCa, unlockKey, http, backup, alerts],
    { ...api, revision: 0 },
  ],
  node: ({ spec }) => spec,
  network: toVersion,
  secret: toVersion,
  config: toVersion,
  user: ({ spec, certificates, passkeys }) => [
    spec,
    certificates.map(({ fingerprint, next }) => [fingerprint, next?.fingerprint]),
    passkeys.map(({ credential }) => credential?.id),
  ],
  acmeCertificate: ({ issued }) => issued?.notAfterMs,
  service: (service) => [toSpecIdentity(service), service.stop],
  release: isOpen,
  stackSettings: ({ contained }) => contained,
  stackVariables: toVersion,
  gitSource: ({ revision }) => revision,
  // These change only together with one of the above.
  acmeAccount: undefined,
  serviceVersions: undefined,
  releaseContent: undefined,
  releaseImages: undefined,
  stackTags: undefined,
  // These describe machines and their data. Each backup of a volume is followed by one of the state anyway.
  task: undefined,
  estimate: undefined,
  volume: undefined,
  backupRepository: undefined,
}

/** Each scheduled restart gives the service a new version. */
function toSpecIdentity({ spec, specVersion, schedule }: Service): unknown {
  return schedule ? { ...spec, task: { ...spec?.task, forceUpdate: 0 } } : specVersion
}

// eslint-disable-next-line @typescript-eslint/no-unnecessary-type-parameters -- `Kind` ties a function to its objects
function listValuableParts<Kind extends ObjectKind>(view: ReadView, kind: Kind): readonly unknown[] {
  const select = VALUABLE_PARTS[kind]
  return select ? [...view.list(kind)].map((object) => [object.id, select(object)]) : []
}

/** Returns the value for `Backup.digest`, or undefined while some managers would drop it. */
export function computeDigest(view: ReadView): string | undefined {
  if ((view.cluster()?.featureLevel ?? 0) < SAVED_CHANGES_LEVEL) return undefined
  const kinds = Object.keys(VALUABLE_PARTS) as readonly ObjectKind[]
  return hash('sha256', JSON.stringify(kinds.map((kind) => listValuableParts(view, kind))), 'base64url')
}

/**
 * Returns true if the state has changes that should be saved now.
 *
 * @param digest from `computeDigest`
 * @param last the newest backup of the state
 */
export function isChangeDue(
  view: ReadView,
  digest: string | undefined,
  last: Backup | undefined,
  nowMs: number,
): boolean {
  if (last === undefined || digest === undefined || digest === last.digest) return false
  if (nowMs < last.timeMs + SAVE_PERIOD_MS) return false
  const releases = [...view.list('release')]
  // A release that has ended does not wait for others, which may follow each other without a pause.
  if (releases.some(({ endedAtMs }) => endedAtMs > last.timeMs)) return true
  return !releases.some((release) => isOpen(release) && Math.abs(nowMs - release.createdAtMs) < RELEASE_WAIT_MS)
}
