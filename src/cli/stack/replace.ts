/** Lets a command take the place of a release that its user has left, for example with Ctrl-C. */
import { setTimeout as delay } from 'node:timers/promises'
import { isInProgress, type Release } from '../../shared/api-types/releases.ts'
import { hasEngineCode } from '../client-errors.ts'
import type { Cli } from '../command.ts'
import { toLines } from '../output/releases.ts'
import { stackParams } from './options.ts'

const POLL_MS = 200

/**
 * Calls `attempt`. If a release is in its way, replaces that, and calls `retry`.
 * @throws the errors of both, and of `replaceRelease`
 */
export async function replacingRelease<Result>(
  cli: Cli,
  stack: string,
  attempt: () => Promise<Result>,
  retry = attempt,
): Promise<Result> {
  try {
    return await attempt()
  } catch (refusal) {
    if (!hasEngineCode(refusal, 'release-in-progress')) throw refusal
    await replaceRelease(cli, stack)
    return await retry()
  }
}

/**
 * Ends the stack's release in progress, if it has one, and returns when that is done.
 * @throws conflict if the release is another user's, or a client watches it
 */
export async function replaceRelease(cli: Cli, stack: string): Promise<void> {
  const { signal } = cli
  const [newest] = await cli.client().call('GET /stacks/{name}/releases', { params: stackParams(stack), signal })
  if (newest === undefined || !isInProgress(newest) || newest.Origin === 'services') return
  const request = { params: { name: stack, number: newest.Number }, signal }
  const name = `release ${newest.Number} of ${stack}`

  let release = newest
  while (isInProgress(release)) {
    release = await cli.client().call('POST /stacks/{name}/releases/{number}/replace', request)
    const awaited = release.Uninterruptible
    if (awaited !== undefined) cli.stderr.write(toLines([describeWait(release, awaited)]))
    while (isInProgress(release) && release.Uninterruptible === awaited) {
      await delay(POLL_MS, undefined, { signal })
      release = await cli.client().call('GET /stacks/{name}/releases/{number}', request)
    }
  }
  const isReplaced = release.Cause?.Code === 'superseded'
  cli.stderr.write(
    isReplaced ? `This command replaces ${name}, which no client was watching.\n` : `The ${name} has ended.\n`,
  )
}

const describeWait = ({ Stack, Number }: Release, awaited: string): string =>
  `Waiting for ${awaited} in release ${Number}, because an interruption could damage data. ` +
  `"essaim stack cancel ${Stack}" does not wait.`
