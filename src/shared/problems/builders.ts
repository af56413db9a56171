/** Finds stacks whose next build would be refused. */
import { formatBuilderCommand } from '../releases/built-images.ts'
import type { StatusFacts } from './facts.ts'
import { createFinding, type ProblemFinding } from './finding.ts'

export function findBuilderProblems({ missingBuilders = [] }: StatusFacts): readonly ProblemFinding[] {
  return missingBuilders.map(({ stack, service, architecture }) =>
    createFinding('builder-missing', `builder/${stack}`, {
      subject: { type: 'stack', id: '', name: stack, stack },
      message: `Stack ${stack} cannot build new versions, because no ${architecture} node may build the image of ${service}`,
      advice: `The stack keeps running. Choose a worker that you trust with its code, and run "${formatBuilderCommand(stack)}"`,
    }),
  )
}
