/**
 * Gives commits their status on a forge. The formats follow GitHub's "Create a commit status", which Gitea and
 * Forgejo share, and GitLab's "Set the pipeline status of a commit".
 */
import type { GitBranch, GitSource } from '../../../proto/gen/objects.ts'
import type { CommitOutcome } from '../../shared/api-types/git.ts'
import { unavailable } from '../../shared/base/errors.ts'
import { parseGitAddress } from '../../shared/syntax/git-address.ts'
import { parseToken, post } from './request.ts'

export interface StatusRequest {
  readonly url: URL
  readonly json: object
}

/** A repository may be public, so they never say why. */
const STATES: Readonly<Record<CommitOutcome, readonly [github: string, gitlab: string, text: string]>> = {
  running: ['pending', 'running', 'Is being deployed to'],
  complete: ['success', 'success', 'Is deployed to'],
  unchanged: ['success', 'success', 'Changes nothing in'],
  failed: ['failure', 'failed', 'Has failed in'],
  refused: ['failure', 'failed', 'Cannot be deployed to'],
}

/** Returns the request for each kind of forge that the host may be. */
export function listStatusRequests(source: GitSource, branch: GitBranch): readonly StatusRequest[] {
  const { origin, hostname, pathname } = new URL(parseGitAddress(source.webUrl || source.url).webUrl)
  const [github, gitlab, text] = STATES[branch.outcome as CommitOutcome]
  const name = `essaim/${source.id}${branch.stack === source.id ? '' : '/preview'}`
  const common = { description: `${text} ${branch.stack}`, ...(branch.url && { target_url: branch.url }) }
  const [, prefix = '', repository = ''] = /^(.*?)((?:\/[^/]+){0,2})$/.exec(pathname) ?? []
  const likeGithub = (api: string): StatusRequest => ({
    url: new URL(`${api}/repos${repository}/statuses/${branch.commit}`),
    json: { state: github, context: name, ...common },
  })
  const likeGitlab = {
    url: new URL(`${origin}/api/v4/projects/${encodeURIComponent(pathname.slice(1))}/statuses/${branch.commit}`),
    json: { state: gitlab, name, ref: branch.name, ...common },
  }
  if (hostname === 'github.com') return [likeGithub('https://api.github.com')]
  if (hostname === 'gitlab.com') return [likeGitlab]
  return [likeGithub(`${origin}${prefix}/api/v1`), likeGitlab, likeGithub(`${origin}/api/v3`)]
}

/**
 * Returns why the forge has refused the status, or ''.
 *
 * @throws unavailable if a later attempt may succeed; permission-denied for a forbidden address
 */
export async function sendStatus(source: GitSource, branch: GitBranch, signal: AbortSignal): Promise<string> {
  const headers = { authorization: `Bearer ${parseToken(source.token).token}`, 'content-type': 'application/json' }
  const responses: number[] = []
  for (const { url, json } of listStatusRequests(source, branch)) {
    const { status } = await post(source, url, { headers, json, signal })
    if (status < 300) return ''
    if (status >= 500 || status === 429) throw unavailable('forge-busy', `${url.origin} responds with ${status}`)
    responses.push(status)
  }
  return `the forge responds with ${[...new Set(responses)].join(' and ')}; the token needs the right to write commit statuses`
}
