/**
 * Connects src/stacks/git to the daemon. Its code is loaded when this node leads a cluster in which a stack follows a
 * repository.
 */
import { join } from 'node:path'
import { ADMIN, findDeployer, stackAccountId } from '../../shared/access/index.ts'
import { GIT_USER } from '../../shared/api-types/git.ts'
import { NEWEST_API_VERSION } from '../../api/router.ts'
import { createRelease } from '../../api/routes/stacks/host-directories.ts'
import { readSpecs, toReleaseRequest } from '../../api/routes/stacks/releases.ts'
import { messageOf } from '../../shared/base/errors.ts'
import type { Followers, GitComponents, StackReleases } from '../../stacks/git/index.ts'
import { parseBody } from '../../shared/api-types/routes/parse.ts'
import { SentRelease } from '../../shared/api-types/routes/releases.ts'
import type { Basics, NodePart } from '../node-part.ts'
import { TermLoop } from '../node/term-loop.ts'
import { programFile } from '../paths.ts'
import type { AuditLog } from '../users/audit.ts'
import { roomOn } from '../../shared/base/disk-reserve.ts'
import { createAdminDeps, type RouteParts } from './api-routes.ts'

interface GitNeeds extends Pick<GitComponents, 'control' | 'upload' | 'withRoom'> {
  readonly parts: RouteParts
  readonly audit: AuditLog
}

const RECONNECT_MS = 1_000

export function createGitPart(basics: Basics, needs: GitNeeds): NodePart {
  const loop = new TermLoop(basics, needs.parts.swarm, {
    part: 'following of repositories',
    failed: 'cannot follow repositories',
    periodMs: RECONNECT_MS,
    // The call fails whenever the manager stops, so this is no warning.
    round: (signal) =>
      follow(basics, needs, signal).catch((error: unknown) =>
        basics.logger.debug({ reason: messageOf(error) }, 'the work on repositories is interrupted'),
      ),
  })
  return { start: () => loop.start(), stop: () => loop.stop() }
}

async function follow(basics: Basics, needs: GitNeeds, signal: AbortSignal): Promise<void> {
  let followers: Followers | undefined
  try {
    for await (const change of needs.control.watchGitSources({}, signal)) {
      followers ??= await load(basics, needs)
      followers.follow(change)
    }
  } finally {
    await followers?.stop()
  }
}

async function load({ clock, logger, faults, configuration }: Basics, needs: GitNeeds): Promise<Followers> {
  const { Followers } = await import('../../stacks/git/index.ts')
  return await Followers.create({
    clock,
    control: needs.control,
    upload: needs.upload,
    withRoom: needs.withRoom,
    logger: logger.child({ part: 'git' }),
    faults,
    directory: join(configuration.dataRoot, 'git'),
    program: programFile('git-job.js', '../stacks/git/project/process.ts'),
    roomBytes: () => roomOn(configuration.dataRoot),
    releasesOf: (stack, asAdmin, signal) => createReleases(needs, stack, asAdmin, signal),
  })
}

/** A request from git takes the same way as one of a user, from the check of its fields on. */
async function createReleases(
  { parts, control, audit }: GitNeeds,
  stack: string,
  asAdmin: boolean,
  signal: AbortSignal,
): Promise<StackReleases> {
  const { users } = await control.getAccess({ knownRevision: -1 }, signal)
  const accounts = { get: (_kind: 'user', id: string) => users.find((each) => each.id === id) }
  const user = asAdmin ? undefined : findDeployer(accounts, stackAccountId(stack))
  const { createUserDeps } = await import('../users/scoped-routes.ts')
  const deps = user ? createUserDeps(parts, user) : createAdminDeps(parts, control)
  const caller = { user, signal, version: NEWEST_API_VERSION }
  return {
    uploaderId: user?.id ?? ADMIN,
    readSpecs: () => readSpecs(deps, { stack, number: 0, user: GIT_USER }, signal),
    create: (request, git) =>
      audit.recordGitRelease({ stack, request, asAdmin }, async () => {
        const sent = parseBody(SentRelease, request)
        await createRelease(
          deps,
          { ...(await toReleaseRequest(caller, deps, stack, sent)), user: GIT_USER, git },
          signal,
        )
      }),
  }
}
