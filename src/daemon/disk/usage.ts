/** Implements `system df`, so that its parts add up to the used space on the disk. */
import { statSync } from 'node:fs'
import { join } from 'node:path'
import type { RestorePoints } from '../../data/points/index.ts'
import type { Builder } from '../../engine/build/index.ts'
import type { ContainerEngine } from '../../engine/index.ts'
import { runFileJob } from '../../runtime/file-jobs/index.ts'
import type { ImageService } from '../../runtime/image/index.ts'
import type { VolumeService } from '../../runtime/volume/contract.ts'
import type { BuildCacheRecord, DiskUsage, NodeDiskUsage } from '../../shared/api-types/system.ts'
import type { Clock } from '../../shared/base/clock.ts'
import { diskSpace } from '../../shared/base/disk-reserve.ts'
import { ignoreErrno } from '../../shared/base/errors.ts'

interface UsageParts {
  readonly dataRoot: string
  readonly clock: Clock
  readonly builder: Pick<Builder, 'cache'>
  readonly engine: Pick<ContainerEngine, 'list'>
  readonly images: Pick<ImageService, 'usage'>
  readonly volumes: Pick<VolumeService, 'usage'>
  readonly points: Pick<RestorePoints, 'space'>
}

const LOG_DIRECTORIES = ['containers', 'log-archive', 'access-logs', 'build/logs', 'build/history']
const STATE_DIRECTORIES = ['swarm', 'worker', 'timeline', 'metrics', 'events']
const UPLOAD_DIRECTORY = 'build/files'

export async function measureDiskUsage(parts: UsageParts, types: ReadonlySet<string>): Promise<DiskUsage> {
  const { engine, images, volumes, points } = parts
  const wantsAll = ['container', 'image', 'volume', 'build-cache'].every((type) => types.has(type))
  const [Containers, Volumes, BuildCache, Disk] = await Promise.all([
    types.has('container') ? engine.list({ all: true, size: true, filters: new Map() }) : [],
    types.has('volume') ? volumes.usage() : [],
    types.has('build-cache') ? listBuildCache(parts) : [],
    wantsAll ? measureNode(parts) : undefined,
  ])
  const kept = types.has('volume') ? points.space.listUsage() : []
  return {
    ...(kept.length > 0 && { RestorePoints: kept }),
    ...(types.has('image') ? images.usage() : { LayersSize: 0, Images: [] }),
    Containers,
    Volumes,
    BuildCache,
    BuilderSize: BuildCache.reduce((sum, { Shared, Size }) => sum + (Shared ? 0 : Size), 0),
    Disk,
  }
}

async function listBuildCache(parts: UsageParts): Promise<readonly BuildCacheRecord[]> {
  const records = await parts.builder.cache()
  const directory = statSync(join(parts.dataRoot, UPLOAD_DIRECTORY), { throwIfNoEntry: false })
  if (directory === undefined) return records
  const uploads: BuildCacheRecord = {
    ID: 'uploads',
    Type: 'source.local',
    Description: 'uploaded files of stacks',
    // No prune removes them.
    InUse: true,
    Shared: false,
    Size: await measureDirectories(parts, [UPLOAD_DIRECTORY]),
    CreatedAt: directory.mtime.toISOString(),
    LastUsedAt: null,
    UsageCount: 1,
  }
  return [...records, uploads]
}

async function measureNode(parts: UsageParts): Promise<NodeDiskUsage> {
  const { totalBytes, freeBytes } = await diskSpace(parts.dataRoot)
  return {
    Size: totalBytes,
    Used: totalBytes - freeBytes,
    Logs: await measureDirectories(parts, LOG_DIRECTORIES),
    State: await measureDirectories(parts, STATE_DIRECTORIES),
  }
}

async function measureDirectories({ dataRoot, clock }: UsageParts, directories: readonly string[]): Promise<number> {
  let bytes = 0
  for (const directory of directories) {
    const request = { root: join(dataRoot, directory), sinceMs: 0 }
    const written = await runFileJob('measureWritten', request, { mayHang: false, clock }).catch(ignoreErrno('ENOENT'))
    bytes += written?.bytes ?? 0
  }
  return bytes
}
