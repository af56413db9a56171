/**
 * Lists the data that the store has under a stack's name. Much of it outlasts `stack rm`, and passes to the next user
 * of that name. Pure.
 */
import type { Volume } from '../../../proto/gen/objects.ts'
import { grantsOf, isContained, nameOf, stackAccountId } from '../../shared/access/index.ts'
import { stackOfVariables } from '../../shared/api-types/git.ts'
import { formatNames } from '../../shared/api-types/stack-variables.ts'
import { GRANTS, STACK_GRANT_NAMES } from '../../shared/api-types/users.ts'
import { ownerOf } from '../../shared/base/stack-labels.ts'
import { isNewStack } from '../stack-settings.ts'
import type { ReadView } from '../store/index.ts'

/** Returns phrases such as `variables: KEY`. They contain no values. */
export function listStackContents(view: ReadView, stack: string): readonly string[] {
  const listOwned = (kind: 'service' | 'network' | 'secret' | 'config'): readonly string[] =>
    [...view.list(kind)].filter(({ spec }) => ownerOf(spec?.annotations?.labels) === stack).map(nameOf)
  const listOwnVolumes = (volumes: Iterable<Volume>): readonly string[] =>
    [...volumes].filter(({ labels }) => ownerOf(labels) === stack).map(({ name }) => name)
  const variables = [...view.list('stackVariables')].filter(({ id }) => stackOfVariables(id) === stack)
  const repositories = [...view.list('backupRepository')].filter(({ backups }) => backups.length > 0)
  const lists = {
    services: listOwned('service'),
    networks: listOwned('network'),
    secrets: listOwned('secret'),
    configs: listOwned('config'),
    variables: variables.flatMap(({ values }) => Object.keys(values)),
    volumes: listOwnVolumes(view.list('volume')),
    backups: listOwnVolumes(repositories.flatMap(({ volume }) => volume ?? [])),
    'grants to the stack': listGrants(view, stack),
  }
  const phrases = Object.entries(lists)
    .filter(([, names]) => names.length > 0)
    .map(([kind, names]) => `${kind}: ${formatNames([...new Set(names)].sort())}`)
  if (view.byName('release', stack).length > 0) phrases.push('earlier releases, with their environments and images')
  if (view.get('gitSource', stack)?.url) phrases.push('the repository that it follows')
  if (!isContained(view, stack) && !isNewStack(view, stack))
    phrases.push(`tasks without containment, until you run "essaim stack contain ${stack}"`)
  return phrases
}

function listGrants(view: ReadView, stack: string): readonly string[] {
  const account = view.get('user', stackAccountId(stack))
  if (account === undefined) return []
  return STACK_GRANT_NAMES.flatMap((name) => grantsOf(account, name).map((value) => `--${GRANTS[name].flag} ${value}`))
}
