/**
 * Finds the changes of a new build that its service will not see. Only an empty volume gets the files of an image, so a
 * slot volume keeps those of an earlier build.
 */
import { closeSync } from 'node:fs'
import type { DeliveryStep, HiddenFiles, ImageComparison } from '../../../proto/gen/builds.ts'
import { entriesBelow, OPEN_DIRECTORY, openInRoot, sealTree, toText } from '../../runtime/tree/index.ts'
import { FileDescriber } from '../../runtime/volume/seed-record.ts'
import { DIRECTORY_ENTRY, type FileList } from '../../shared/api-types/seeds.ts'
import { bestEffort } from '../../shared/base/best-effort.ts'
import { unlessErrno } from '../../shared/base/errors.ts'
import { newLocalId } from '../../shared/base/ids.ts'
import { MAX_EXAMPLE_LENGTH, MAX_EXAMPLES } from '../../shared/peer/calls/builds.ts'
import type { RequestOf } from '../../shared/peer/index.ts'
import type { ImageComponents } from './contract.ts'
import { queryImagePresence } from './delivery.ts'
import type { ImageParts } from './parts.ts'

/** For all comparisons of a release. It then continues without the remaining ones. */
const COMPARE_TIMEOUT_MS = 60_000
/** The names are held in memory. Beyond either limit, the rest of a directory is not compared. */
const MAX_FILES = 100_000
const MAX_NAME_BYTES = 16 << 20

/** Runs on the leader, after the delivery. Never rejects: the result is only a note for the user. */
export async function findHiddenFiles(
  parts: ImageParts,
  { comparisons }: DeliveryStep,
  signal: AbortSignal,
): Promise<readonly HiddenFiles[]> {
  if (comparisons.length === 0) return []
  const limited = AbortSignal.any([signal, AbortSignal.timeout(COMPARE_TIMEOUT_MS)])
  const found: HiddenFiles[] = []
  for (const comparison of comparisons)
    await bestEffort('compare the files of two builds', async () => {
      const { service, path } = comparison
      const examples = await compareOnNode(parts, comparison, limited)
      if (examples.length > 0) found.push({ service, path, examples })
    })
  return found
}

/** Returns nothing if no node has both images. */
async function compareOnNode(
  parts: ImageParts,
  { before, after, path, nodeIds }: ImageComparison,
  signal: AbortSignal,
): Promise<readonly string[]> {
  const holders = await Promise.all([before, after].map((image) => queryImagePresence(parts, image, nodeIds, signal)))
  const nodeId = nodeIds.find((id) => holders.every((presence) => presence.get(id) === true))
  if (nodeId === undefined) return []
  return await parts.peers.call(nodeId, 'images.compare', { before, after, path }, { signal, timeoutMs: Infinity })
}

type ImageStores = Pick<ImageComponents, 'images' | 'snapshots'>

/** Serves `images.compare`. @throws not-found `no-such-image`; the system's error */
export async function compareImages(
  stores: ImageStores,
  { before, after, path }: RequestOf<'images.compare'>,
  signal: AbortSignal,
): Promise<string[]> {
  const earlier = await listFiles(stores, before, path, signal)
  const later = await listFiles(stores, after, path, signal)
  const names = new Set([...later.keys(), ...earlier.keys()])
  const changed = [...names].filter((name) => earlier.get(name) !== later.get(name))
  return changed.slice(0, MAX_EXAMPLES).map((name) => toText(name).slice(0, MAX_EXAMPLE_LENGTH))
}

/** Describes the files and links below a directory of an image. Times are left out, because each build has new ones. */
async function listFiles(
  { images, snapshots }: ImageStores,
  reference: string,
  path: string,
  signal: AbortSignal,
): Promise<FileList> {
  // After a crash, the engine removes this snapshot, because it has no container.
  const id = newLocalId()
  const rootfs = await snapshots.prepareRootfs(id, images.resolve(reference).id)
  await using cleanup = new AsyncDisposableStack()
  cleanup.defer(() => snapshots.remove(id))
  snapshots.mountLayers(rootfs, (directory) => directory)
  const image = cleanup.use(sealTree(rootfs.merged, 'read'))
  const directory = unlessErrno(['ENOENT', 'ENOTDIR', 'ELOOP'], () => openInRoot(image.fd, path, OPEN_DIRECTORY))
  const files = new Map<string, string>()
  if (directory === undefined) return files

  const describer = new FileDescriber()
  let nameBytes = 0
  for await (const { path: name, fd } of entriesBelow(cleanup.adopt(directory, closeSync))) {
    signal.throwIfAborted()
    nameBytes += name.length
    if (nameBytes > MAX_NAME_BYTES || files.size === MAX_FILES) break
    const entry = await describer.describe(fd)
    if (entry !== DIRECTORY_ENTRY) files.set(name, entry)
  }
  return files
}
