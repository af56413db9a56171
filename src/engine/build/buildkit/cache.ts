/** Implements `docker buildx ls`, `inspect`, `du` and `prune`. The engine appears as one BuildKit worker. */
import type { ControlServer, PruneRequest, Timestamp, UsageRecord } from '../../../../proto/gen/buildkit.ts'
import { notImplemented } from '../../../shared/base/errors.ts'
import type { BuildCacheRecord } from '../../../shared/api-types/system.ts'
import { machinePlatform } from '../../../runtime/image/platform.ts'
import type { BuildCachePrune } from '../contract.ts'
import { streamed, unary, type BuildkitParts } from './calls.ts'

export function cacheHandlers({
  builder,
  clock,
  logger,
  version,
}: BuildkitParts): Pick<ControlServer, 'listWorkers' | 'info' | 'diskUsage' | 'prune'> {
  const buildkitVersion = { package: 'essaim', version, revision: '' }
  return {
    listWorkers: unary(logger, async () => ({
      record: [
        { id: 'essaim', labels: {}, platforms: [{ variant: '', ...machinePlatform(process.arch) }], buildkitVersion },
      ],
    })),
    info: unary(logger, async () => ({ buildkitVersion })),
    diskUsage: unary(logger, async () => ({ record: (await builder.cache()).map(toUsage) })),
    prune: streamed(logger, async (_call, request: PruneRequest, write: (record: UsageRecord) => Promise<void>) => {
      const before = new Map((await builder.cache()).map((record) => [record.ID, record]))
      const { deleted } = await builder.prune(toPrune(request, clock.wallMs()))
      for (const id of deleted) {
        const record = before.get(id)
        if (record !== undefined) await write(toUsage(record))
      }
    }),
  }
}

/**
 * Converts buildx's prune request. Its filters have the form `id~=…`, and `keepDuration` is in nanoseconds.
 * @throws not-implemented `no-such-filter`
 */
function toPrune(
  { all, filter, keepDuration, reservedSpace, maxUsedSpace, minFreeSpace }: PruneRequest,
  nowMs: number,
): BuildCachePrune {
  if (maxUsedSpace !== 0 || minFreeSpace !== 0)
    throw notImplemented(
      'no-such-filter',
      '--max-used-space and --min-free-space are not supported: use --reserved-space',
    )
  const ids = filter
    .flatMap((each) => each.split(','))
    .filter((each) => each !== '')
    .map((each) => {
      const [, id] = /^id(?:==|~=)(.+)$/.exec(each) ?? []
      if (id === undefined)
        throw notImplemented('no-such-filter', `the filter ${each} is not supported (allowed: id, until)`)
      return id
    })
  return { all, keepBytes: reservedSpace, ids, ...(keepDuration === 0 ? {} : { untilMs: nowMs - keepDuration / 1e6 }) }
}

function toUsage(record: BuildCacheRecord): UsageRecord {
  return {
    id: record.ID,
    mutable: record.Type !== 'regular',
    inUse: record.InUse,
    size: record.Size,
    createdAt: parseTimestamp(record.CreatedAt),
    lastUsedAt: record.LastUsedAt === null ? undefined : parseTimestamp(record.LastUsedAt),
    usageCount: record.UsageCount,
    description: record.Description,
    recordType: record.Type,
    shared: record.Shared,
    parents: record.Parents ?? [],
  }
}

function parseTimestamp(text: string): Timestamp {
  const ms = Date.parse(text)
  return { seconds: Math.floor(ms / 1_000), nanos: (ms % 1_000) * 1e6 }
}
