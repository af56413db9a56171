/** Tells whether a spec that an admin writes has more rights than the deployers of its stack. They must not shape such a spec. */
import { Service, type ServiceSpec } from '../../../proto/gen/objects.ts'
import { BUILT_PREFIX } from '../base/built-images.ts'
import { hasCode } from '../base/errors.ts'
import { CONFINED_LABEL, IMAGE_LABEL } from '../base/stack-labels.ts'
import { canonical } from '../syntax/image-reference.ts'
import { judgePorts } from './changes.ts'
import { claimService } from './claims.ts'
import { judgeRoutes } from './routes.ts'
import { withinStack } from './stack-grants.ts'
import { containerIn, judgeShell } from './tasks.ts'
import { mayDeploy, nameOf, type Deployer, type WholeStore } from './users.ts'

/** Whoever can push to the stack's repository counts as one. */
export const hasDeployers = (facts: WholeStore, stack: string): boolean =>
  facts.get('gitSource', stack)?.adminRights === false || [...facts.list('user')].some((user) => mayDeploy(user, stack))

function passesForOne(
  facts: WholeStore,
  stack: string,
  spec: ServiceSpec,
  judge: (deployer: Deployer, claimed: ServiceSpec) => void,
): boolean {
  const findNetwork = (reference: string) =>
    facts.get('network', reference) ?? [...facts.list('network')].find((each) => nameOf(each) === reference)
  return [...facts.list('user')].some((user) => {
    if (!mayDeploy(user, stack)) return false
    try {
      const deployer = { user, facts, images: [] }
      judge(deployer, claimService(deployer, spec, undefined, findNetwork))
      return true
    } catch (error) {
      if (hasCode(error, 'not-granted')) return false
      throw error
    }
  })
}

/** Returns whether the grants of one of the stack's deployers allow the service's tasks. */
export function mayDeployerRun(facts: WholeStore, stack: string, spec: ServiceSpec): boolean {
  return passesForOne(facts, stack, spec, (deployer, { task, annotations }) =>
    judgeShell(deployer, { spec: task, serviceAnnotations: annotations }),
  )
}

/** The same for its ports and routes. */
export function mayDeployerPublish(facts: WholeStore, stack: string, spec: ServiceSpec): boolean {
  return passesForOne(facts, stack, spec, (deployer, claimed) => {
    judgePorts(withinStack(deployer, stack), undefined, claimed)
    judgeRoutes(withinStack(deployer, stack), stack, undefined, { ...Service.create(), spec: claimed })
  })
}

/**
 * Returns the image of an admin's spec if it is a deployer's choice, and not the one that the stack's file names. Clients
 * keep the running image if `IMAGE_LABEL` has the name in the file, and a deployer can write that label.
 */
export function findPlantedImage(before: ServiceSpec | undefined, after: ServiceSpec): string | undefined {
  const [old, image = ''] = [before, after].map((spec) => containerIn(spec?.task)?.image)
  const { [IMAGE_LABEL]: named, [CONFINED_LABEL]: confined } = after.annotations?.labels ?? {}
  const isLoaded = /^[^/]+\.invalid\//.test(image) && !image.startsWith(BUILT_PREFIX)
  if (image !== old || named === undefined || confined !== undefined) return undefined
  if (!isLoaded && before?.annotations?.labels[CONFINED_LABEL] === undefined) return undefined
  const repositoryOf = (reference: string): string => canonical(reference.replace(/(:[^/@]*)?(@.*)?$/, ''))
  return repositoryOf(image) === repositoryOf(named) ? undefined : image.replace(/@.*/, '')
}
