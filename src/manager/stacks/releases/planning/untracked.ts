/** Asks before a release replaces a secret that git does not track. See docs/guides/project-files.md. */
import { ReleaseOrigin, ReleaseState } from '../../../../../proto/gen/objects.ts'
import type { DesiredStack } from '../../../../../proto/gen/releases.ts'
import { nameOf } from '../../../../shared/access/index.ts'
import type { ReleaseProject } from '../../../../shared/api-types/releases.ts'
import { contentOf, listReleases } from '../model/records.ts'
import type { Draft } from './draft.ts'
import { findCurrentVersion, hasData } from './files.ts'

type Source = Pick<DesiredStack, 'commit' | 'projectJson'>

const readProject = ({ projectJson = '{}' }: Source) => JSON.parse(projectJson) as Partial<ReleaseProject>

/**
 * Returns where this release and the running one come from. A release without a project, such as a change of one
 * service, runs with the files of the one before it.
 */
function listSources({ writer: { view, stack } }: Draft, desired: DesiredStack): readonly Source[] {
  const running = listReleases(view, stack)
    .filter(({ state, origin }) => state === ReleaseState.COMPLETE && origin !== ReleaseOrigin.VARIABLES)
    .map((release) => ({ commit: release.commit, projectJson: contentOf(view, release).projectJson }))
    .find(({ commit, projectJson }) => commit !== '' || projectJson !== undefined)
  return running === undefined ? [desired] : [desired, running]
}

/** Returns false if neither release comes from git. All files are untracked then, so each edit would need consent. */
export function protectsUntracked(draft: Draft, desired: DesiredStack): boolean {
  return listSources(draft, desired).some((source) => source.commit !== '' || readProject(source).IsInGit === true)
}

/** Call this before `planFiles` creates the new versions. */
export function askAboutUntrackedSecrets(draft: Draft, desired: DesiredStack): void {
  if (desired.secrets.length === 0 || !protectsUntracked(draft, desired)) return
  const untracked = new Set(
    listSources(draft, desired).flatMap((source) => readProject(source).Untracked?.Secrets ?? []),
  )
  for (const spec of desired.secrets) {
    const secret = nameOf({ spec })
    const current = untracked.has(secret) ? findCurrentVersion(draft, 'secret', secret) : undefined
    if (current !== undefined && !hasData(current, spec)) draft.report({ kind: 'replaced-secret', secret })
  }
}
