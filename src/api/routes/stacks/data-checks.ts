/** Asks the nodes whether a release would start without data that its author expects. */
import { findPrefix, grantsOf, hasRole } from '../../../shared/access/index.ts'
import type { DataCheck } from '../../../shared/api-types/releases.ts'
import { failedPrecondition } from '../../../shared/base/errors.ts'
import { toSafeText } from '../../../shared/base/safe-text.ts'
import type { Peers } from '../../../shared/peer/index.ts'
import type { ControlClient } from '../../control-client.ts'
import type { RouteContext } from '../../route.ts'

export interface DataCheckDeps {
  readonly control: Pick<ControlClient, 'listVolumes'>
  readonly peers: Pick<Peers, 'askAll'>
}

type Caller = Pick<RouteContext, 'user' | 'signal'>

const ASK_TIMEOUT_MS = 10_000

/**
 * Returns warnings for the directories that not every node could look at.
 *
 * @throws failed-precondition `data-check`, with a line for each check that has failed
 */
export async function runDataChecks(
  caller: Caller,
  { control, peers }: DataCheckDeps,
  sent: readonly DataCheck[] = [],
): Promise<readonly string[]> {
  const checks = readChecks(caller, sent)
  const { signal } = caller
  if (checks.length === 0) return []
  const namesOf = (kind: DataCheck['Kind']): string[] => checks.flatMap(({ Kind, Name }) => (Kind === kind ? Name : []))
  const request = { folders: namesOf('no-files'), volumes: namesOf('volume') }
  const [responses, { volumes }] = await Promise.all([
    peers.askAll('data.find', request, { signal, timeoutMs: ASK_TIMEOUT_MS }),
    control.listVolumes({ filters: {} }, signal),
  ])
  const silent = responses.find(({ reply }) => reply === undefined)
  const doubt = silent && `the node ${toSafeText(silent.hostname)} has not responded`
  const findProblem = ({ Kind, Name }: DataCheck): string | undefined => {
    const holder = responses.find(({ reply }) => reply?.[Kind === 'volume' ? 'volumes' : 'folders'].includes(Name))
    if (Kind === 'no-files')
      return (
        holder &&
        `the node ${toSafeText(holder.hostname)} has files in ${Name}; write that path here, or use a named volume to start without them`
      )
    if (holder !== undefined || volumes.some(({ volume }) => volume?.name === Name)) return undefined
    return `the external volume ${Name} was not found${doubt ? `, but ${doubt}` : ''}; correct its name, or remove "external" to start with an empty volume`
  }
  const refusals = checks.flatMap((check) => findProblem(check)?.replace(/^/, () => `${check.Place}: `) ?? [])
  if (refusals.length > 0) throw failedPrecondition('data-check', refusals.join('\n'))
  const directories = checks.filter(({ Kind }) => Kind === 'no-files')
  return doubt ? directories.map(({ Place, Name }) => `${Place}: ${doubt} whether it has files in ${Name}`) : []
}

/**
 * A deployer learns nothing about a directory or a volume that it may not mount. Its services cannot have left data
 * there either.
 */
function readChecks({ user }: Caller, sent: readonly DataCheck[]): readonly DataCheck[] {
  const mayLookAt = (kind: DataCheck['Kind'], name: string): boolean =>
    user === undefined ||
    hasRole(user, 'admin') ||
    grantsOf(user, kind === 'volume' ? 'Volumes' : 'HostFolders').some((grant) =>
      [name, `${name}:ro`].includes(grant),
    ) ||
    findPrefix(grantsOf(user, 'Stacks'), name) !== undefined
  return sent.filter(({ Kind, Name }) => (Kind === 'volume' || Name.startsWith('/')) && mayLookAt(Kind, Name))
}
