/** Loads images from their backups into this manager. */
import { ImageNeed } from '../../../proto/gen/backup.ts'
import type { Backup } from '../../../proto/gen/objects.ts'
import type { ImageService } from '../../runtime/image/index.ts'
import type { RecoveryMessage } from '../../shared/api-types/backups.ts'
import { BUILT_PREFIX } from '../../shared/releases/built-images.ts'
import { messageOf, notFound, unlessNotFound } from '../../shared/base/errors.ts'
import type { ControlClient } from '../../shared/peer/control-client.ts'
import { withoutDigest } from '../../shared/syntax/image-reference.ts'
import { findItem, repositoryOf } from './jobs.ts'
import { IMAGES, TargetSession } from './session.ts'
import type { Workspace } from './workspace.ts'

type Images = Pick<ImageService, 'load' | 'resolve' | 'tag'>

export interface SavedImageComponents {
  readonly control: ControlClient
  readonly workspace: Workspace
  readonly images: Images
}

/**
 * Restores the missing images of the category `need`, and yields a message for each. If several images have the same
 * name, the newest image gets the tag.
 *
 * @throws the errors of `TargetSession.open`
 */
export async function* restoreImages(
  { control, images, workspace }: SavedImageComponents,
  need: ImageNeed,
  signal: AbortSignal,
): AsyncGenerator<RecoveryMessage> {
  const overview = await control.getBackups({}, signal)
  const item = findItem(overview, IMAGES)
  const { target, recoveryKey = '' } = overview.settings ?? {}
  const { backups, failure } = repositoryOf(item)
  if (failure && need === ImageNeed.RUNS) yield { Warning: `some images had no backup: ${failure.reason}` }
  const needed = (item?.images ?? [])
    .filter((image) => image.need === need && !has(images, image.reference))
    .flatMap(({ reference }) => backups.find(({ image }) => image === reference) ?? [])
  if (target === undefined || needed.length === 0) return
  await using session = await TargetSession.open({ target, recoveryKey, workspace, signal })
  for (const backup of needed) {
    const name = withoutDigest(backup.image)
    try {
      await load(images, session, backup, signal)
      await maybeTag(images, backup.image)
      yield { Restored: `image ${name}` }
    } catch (error) {
      yield { Missing: `cannot restore the image ${name}: ${messageOf(error)}` }
    }
  }
}

/**
 * Handles `backup.restore-image`: loads one image from its backup.
 *
 * @throws not-found `no-backup`; unavailable `backup-target`; internal `program-failed`
 */
export async function restoreImage(
  { control, images, workspace }: SavedImageComponents,
  reference: string,
  signal: AbortSignal,
): Promise<void> {
  const overview = await control.getBackups({}, signal)
  const { target, recoveryKey = '' } = overview.settings ?? {}
  const backup = findItem(overview, IMAGES)?.repository?.backups.find(({ image }) => image === reference)
  if (target === undefined || backup === undefined)
    throw notFound('no-backup', `the image ${withoutDigest(reference)} has no backup`)
  await using session = await TargetSession.open({ target, recoveryKey, workspace, signal })
  await load(images, session, backup, signal)
  // Tag only images that Essaim has built. Any other tag may refer to a newer image on another manager.
  if (reference.startsWith(BUILT_PREFIX)) await maybeTag(images, reference)
}

function load(images: Images, session: TargetSession, { snapshotId }: Backup, signal: AbortSignal): Promise<void> {
  return session.withRestic(IMAGES, 'read', (restic) =>
    restic.restoreStream(snapshotId, (archive) => images.load(archive, { signal })),
  )
}

/** Tags a restored image, unless the tag exists. The archive of an image that was saved by digest contains no tag. */
async function maybeTag(images: Images, reference: string): Promise<void> {
  const name = withoutDigest(reference)
  if (!has(images, name)) await images.tag(images.resolve(reference).id, name)
}

function has(images: Images, reference: string): boolean {
  return unlessNotFound(() => images.resolve(reference)) !== undefined
}
