/** Finds delegated stacks that exceed their grants. */
import type { UndecidedStack } from './facts.ts'
import { createFinding, type ProblemFinding } from './finding.ts'

export function toGrantsProblem({ stack, services, options }: UndecidedStack): ProblemFinding {
  const fix = options === '' ? 'move these services to another stack' : `run "essaim stack grant ${stack} ${options}"`
  return createFinding('exceeds-grants', `grants/${stack}`, {
    subject: { type: 'stack', id: '', name: stack, stack },
    message: `Only admins can change the delegated stack ${stack}, because these services exceed its grants`,
    detail: services.join(', '),
    advice: `It keeps running. An admin must ${fix}`,
  })
}
