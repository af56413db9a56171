/** Finds delegated stacks that exceed their grants, and grants that need a review. */
import type { UndecidedStack, UnreviewedGrant } from './facts.ts'
import { CLUSTER, createFinding, type ProblemFinding } from './finding.ts'

export function toGrantsProblem({ stack, services, options }: UndecidedStack): ProblemFinding {
  const fix = options === '' ? 'move these services to another stack' : `run "essaim stack grant ${stack} ${options}"`
  return createFinding('exceeds-grants', `grants/${stack}`, {
    subject: { type: 'stack', id: '', name: stack, stack },
    message: `Only admins can change the delegated stack ${stack}, because these services exceed its grants`,
    detail: services.join(', '),
    advice: `It keeps running. An admin must ${fix}`,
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
