/** Finds delegated stacks that exceed their grants, and grants that need a review. */
import type { ExceedingStack, OrphanedRun, UnreviewedGrant } from './facts.ts'
import { CLUSTER, createFinding, type ProblemFinding } from './finding.ts'

export function toGrantsProblem({ stack, services, options, isLocked }: ExceedingStack): ProblemFinding {
  const fix = options === '' ? 'move these services to another stack' : `run "essaim stack grant ${stack} ${options}"`
  const stop = `stop them with "essaim stack stop ${stack} SERVICE", or a one-off command with "docker stop"`
  return createFinding('exceeds-grants', `grants/${stack}`, {
    subject: { type: 'stack', id: '', name: stack, stack },
    message: isLocked
      ? `Only admins can change the delegated stack ${stack}, because these services exceed its grants`
      : `Tasks of these services exceed the grants of the delegated stack ${stack}`,
    detail: services.join(', '),
    advice: isLocked
      ? `It keeps running. An admin must ${fix}`
      : `If they should run, an admin must ${fix}. Otherwise ${stop}`,
  })
}

export function toOrphanedRunProblem({ stack, name }: OrphanedRun): ProblemFinding {
  return createFinding('exceeds-grants', `grants/${stack}/${name}`, {
    subject: { type: 'stack', id: '', name: stack, stack },
    message: `A one-off command still runs in ${stack}, although its user has lost the access to that stack`,
    detail: name,
    advice: `An admin can stop it with "docker stop ${name}"`,
  })
}

export function toReviewProblem({ stack, option, allows }: UnreviewedGrant): ProblemFinding {
  return createFinding('unreviewed-grant', `grants/${stack}/${option}`, {
    // The text names other stacks, so the stack's own users must not get it.
    subject: CLUSTER,
    message: `The stack ${stack} has a grant that an earlier version may have added without asking`,
    detail: `everybody who deploys it can ${allows}`,
    advice: `To keep it, run "essaim stack grant ${stack} ${option}". Otherwise run "essaim stack revoke ${stack} ${option}"`,
  })
}
