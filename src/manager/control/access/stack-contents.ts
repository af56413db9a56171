/**
 * Lists the data that the store has under a stack's name. Much of it outlasts `stack rm`, and passes to the next user
 * of that name. Pure.
 */
import type { Volume } from '../../../../proto/gen/objects.ts'
import { findAccount, formatOptions, isContained, listGrants } from '../../../shared/access/index.ts'
import { nameOf } from '../../../shared/service-spec/lookups.ts'
import { stackOfVariables } from '../../../shared/api-types/git.ts'
import { formatNames } from '../../../shared/api-types/stack-variables.ts'
import { ownerOf } from '../../../shared/base/stack-labels.ts'
import { isNewStack } from '../../access/stack-settings.ts'
import type { ReadView } from '../../store/index.ts'

/** Returns phrases such as `variables: KEY`. They contain no values. */
export function listStackContents(view: ReadView, stack: string): readonly string[] {
  const phrases = toPhrases(listNames(view, stack))
  const grants = formatOptions(listGrants(findAccount(view, stack)))
  if (grants !== '') phrases.push(`the grants of the stack: ${grants}`)
  if (view.byName('release', stack).length > 0) phrases.push('earlier releases, with their environments and images')
  if (view.get('gitSource', stack)?.url) phrases.push('the repository that it follows')
  if (!isContained(view, stack) && !isNewStack(view, stack))
    phrases.push(`tasks without containment, until you run "essaim stack contain ${stack}"`)
  return phrases
}

const toPhrases = (lists: Readonly<Record<string, readonly string[]>>): string[] =>
  Object.entries(lists)
    .filter(([, names]) => names.length > 0)
    .map(([kind, names]) => `${kind}: ${formatNames([...new Set(names)].sort())}`)

function listNames(view: ReadView, stack: string) {
  const listOwned = (kind: 'service' | 'network' | 'secret' | 'config'): readonly string[] =>
    [...view.list(kind)].filter(({ spec }) => ownerOf(spec?.annotations?.labels) === stack).map(nameOf)
  const listOwnVolumes = (volumes: Iterable<Volume>): readonly string[] =>
    [...volumes].filter(({ labels }) => ownerOf(labels) === stack).map(({ name }) => name)
  const variables = [...view.list('stackVariables')].filter(({ id }) => stackOfVariables(id) === stack)
  const repositories = [...view.list('backupRepository')].filter(({ backups }) => backups.length > 0)
  return {
    services: listOwned('service'),
    networks: listOwned('network'),
    secrets: listOwned('secret'),
    configs: listOwned('config'),
    variables: variables.flatMap(({ values }) => Object.keys(values)),
    volumes: listOwnVolumes(view.list('volume')),
    backups: listOwnVolumes(repositories.flatMap(({ volume }) => volume ?? [])),
  }
}
