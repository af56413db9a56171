/** Asks before a release uses a deployer's variables with more permissions than that deployer has. */
import { formatAuthor } from '../../../../shared/access/index.ts'
import { DEPLOYER_VARIABLES } from '../../../../shared/api-types/releases.ts'
import { formatNames } from '../../../../shared/api-types/stack-variables.ts'
import { conflict } from '../../../../shared/base/errors.ts'
import { readVariableAuthors, withVariableAuthor } from '../../../control/variables.ts'
import type { Draft } from '../draft.ts'

/**
 * Asks about variables that untrusted deployers have set. The release makes its user their author, so nobody is asked
 * twice.
 * @param isTrusted returns true if a deployer's values need no consent
 * @throws conflict `variables-changed` later, when the release is stored, if the variables have changed by then
 */
export function askAboutVariableAuthors(draft: Draft, isTrusted: (author: string) => boolean = () => false): void {
  const { view, stack, deployerId } = draft.writer
  const variables = view.get('stackVariables', stack)
  if (variables?.meta === undefined) return
  const authors = readVariableAuthors(variables)
  const byAuthor = Map.groupBy(authors.keys(), (name) => authors.get(name) ?? '')
  const untrusted = [...byAuthor].filter(([author]) => !isTrusted(author))
  if (untrusted.length === 0) return

  const { version } = variables.meta
  const names = untrusted.flatMap(([, own]) => own)
  const clauses = untrusted.map(
    ([author, own]) => `${formatAuthor(view, author)} has changed these variables of the stack: ${formatNames(own)}`,
  )
  draft.questions.push({
    ID: DEPLOYER_VARIABLES,
    Text: `${clauses.join('; ')}. They would be used with your permissions; "essaim stack env ls --values ${stack}" shows them`,
    // The version stands for the values, which may be secret.
    facts: [version, ...names],
  })
  draft.prepare('variables', (actor) => {
    const current = actor.view.get('stackVariables', stack)
    if (current?.meta?.version !== version)
      throw conflict('variables-changed', `the variables of ${stack} have changed during this deployment; deploy again`)
    actor.view.update('stackVariables', withVariableAuthor(current, names, deployerId))
  })
}
