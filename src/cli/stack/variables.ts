/** Reads and stores a stack's variables for a deployment. */
import { formatNames, type StackVariablesBody } from '../../shared/api-types/stack-variables.ts'
import { EssaimError, withSubject } from '../../shared/base/errors.ts'
import type { Cli } from '../command.ts'
import { toLines } from '../output/releases.ts'

/** An engine that does not know the route has no variables. Any other failure must stop a deployment. */
export async function readStackVariables(cli: Cli, stack: string): Promise<StackVariablesBody> {
  try {
    return await cli.client().call('GET /stacks/{name}/variables', { params: { name: stack } })
  } catch (error) {
    if (error instanceof EssaimError && ['not-found', 'not-implemented'].includes(error.class)) return { Variables: {} }
    throw error
  }
}

/**
 * Call this when the release has started. A refused one, such as from the wrong directory, must store nothing.
 *
 * @throws the error of the request, with a note that the release continues
 */
export async function storeVariables(
  cli: Cli,
  stack: string,
  variables: StackVariablesBody['Variables'],
): Promise<void> {
  const keys = Object.keys(variables)
  if (keys.length === 0) return
  try {
    await cli.client().call('POST /stacks/{name}/variables', { params: { name: stack }, body: { Set: variables } })
  } catch (error) {
    throw withSubject('the release continues, but its variables were not stored', error)
  }
  cli.stderr.write(
    toLines([`${stack} now stores these variables, which override your env files: ${formatNames(keys)}`]),
  )
}
