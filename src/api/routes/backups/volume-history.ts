/** The routes `/volume-history`, which Docker does not have. */
import type { StoredUser } from '../../../../proto/gen/objects.ts'
import type { Filters } from '../../../engine/contract.ts'
import type {
  HistoryRestoreRequest,
  ManualPoint,
  ManualPointRequest,
  RestoredEntry,
  VolumeHistory,
  VolumeHistoryEntry,
  VolumeLoss,
} from '../../../shared/api-types/volume-history.ts'
import { nameOf } from '../../../shared/service-spec/lookups.ts'
import { ownRoute, type Caller } from '../../own-route.ts'
import type { ApiRoute } from '../../route.ts'
import { deployerOf, parseTime } from './backups.ts'

interface Call {
  /** Undefined for an admin. A deployer must get only the volumes of its stacks. */
  readonly deployer: StoredUser | undefined
  /** The name that the history shows. */
  readonly user?: string | undefined
  readonly signal: AbortSignal
}

export interface VolumePurges {
  /** @throws not-found `no-such-volume` unless `force`; the errors of a removal, and of `purgeRemoved` */
  remove(reference: string, options: { readonly force: boolean; readonly signal: AbortSignal }): Promise<void>
  /** @throws failed-precondition `point-ambiguous` for a name; unavailable `history-incomplete` */
  purgeRemoved(
    id: string,
    options: { readonly local: boolean; readonly signal: AbortSignal },
  ): Promise<readonly VolumeHistoryEntry[]>
  prune(filters: Filters): Promise<{ readonly VolumesDeleted: readonly string[]; readonly SpaceReclaimed: number }>
}

export interface VolumeHistoryDeps {
  read(reference: string, call: Call): Promise<VolumeHistory>
  findTargetProblem(entries: readonly VolumeHistoryEntry[], call: Call): Promise<string | undefined>
  restore(request: HistoryRestoreRequest & { readonly atMs: number }, call: Call): Promise<readonly RestoredEntry[]>
  purges(): Promise<VolumePurges>
  createPoint(request: ManualPointRequest, call: Call): Promise<ManualPoint>
  deletePoint(id: string, call: Call): Promise<void>
  listLosses(signal: AbortSignal): Promise<readonly VolumeLoss[]>
  nowMs(): number
}

const toCall = (caller: Caller): Call => ({
  deployer: deployerOf(caller),
  user: caller.user && nameOf(caller.user),
  signal: caller.signal,
})

export function volumeHistoryRoutes(deps: VolumeHistoryDeps): readonly ApiRoute[] {
  return [
    ownRoute('GET /volume-history', async (ctx) => {
      const history = await deps.read(ctx.query.volume, toCall(ctx))
      if (!ctx.query.check) return history
      const entries = 'Entries' in history ? history.Entries : history.PartialEntries
      const TargetProblem = await deps.findTargetProblem(entries, toCall(ctx))
      return TargetProblem === undefined ? history : { ...history, TargetProblem }
    }),
    ownRoute('GET /volume-history/losses', ({ signal }) => deps.listLosses(signal)),
    ownRoute('POST /volume-history/restore', (ctx) =>
      deps.restore({ ...ctx.body, atMs: parseTime(ctx.body.At, deps.nowMs()) }, toCall(ctx)),
    ),
    ownRoute('POST /volume-history/points', (ctx) => deps.createPoint(ctx.body, toCall(ctx))),
    ownRoute('DELETE /volume-history/points/{id}', (ctx) => deps.deletePoint(ctx.params.id, toCall(ctx))),
    ownRoute('POST /volume-history/purge', async ({ body, signal }) =>
      (await deps.purges()).remove(body.Volume, { force: body.Force ?? false, signal }),
    ),
    ownRoute('POST /volume-history/prune', async ({ query }) =>
      (await deps.purges()).prune(new Map(Object.entries(query.filters))),
    ),
    ownRoute('DELETE /volume-history/{volume}', async ({ params, query, signal }) =>
      (await deps.purges()).purgeRemoved(params.volume, { local: query.local, signal }),
    ),
  ]
}
