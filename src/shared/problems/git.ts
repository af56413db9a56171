/** Finds stacks that do not run what their repository says. */
import { shortCommit } from '../api-types/git.ts'
import type { GitFacts } from './facts.ts'
import { createFinding, type ProblemFinding } from './finding.ts'

export function findGitProblem({ stack, url, error, branch, drift }: GitFacts): ProblemFinding | undefined {
  const subject = { type: 'stack', id: '', name: stack, stack }
  const again = `"essaim stack update --redeploy ${stack}"`
  if (error !== '')
    return createFinding('git-unreachable', `git/${stack}`, {
      subject,
      message: `Stack ${stack} gets no new commits, because ${url} cannot be read`,
      detail: error,
      advice: `The stack keeps running. Check the address and the credentials, which "essaim stack git ${stack}" shows`,
    })
  if (branch?.outcome === 'refused' || branch?.outcome === 'failed')
    return createFinding('git-undeployed', `git/${stack}`, {
      subject,
      // The reason may quote the Compose file, which viewers and the readers of alerts may not see.
      message: `Commit ${shortCommit(branch.commit)} of ${branch.name} is not deployed to ${stack}`,
      advice: `"essaim stack git ${stack}" says why. Push a fix, or try again with ${again}`,
      causes: branch.outcome === 'failed' ? [`release/${stack}/${branch.release}`] : [],
    })
  if (drift.length === 0) return undefined
  return createFinding('git-drift', `git/${stack}`, {
    subject,
    message: `Stack ${stack} differs from its repository, because of a change by hand`,
    detail: drift.join(', '),
    advice: `The next release from git undoes it. Commit the change, or undo it now with ${again}`,
  })
}
