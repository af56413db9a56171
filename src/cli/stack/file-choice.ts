/** Gives a command that names no Compose files those of the stack's running release. */
import type { StackSpecs } from '../../shared/api-types/releases.ts'
import { chooseComposeFiles, refuseUntracked } from '../../shared/compose/file-choice.ts'
import type { ComposeLoadOptions } from '../../shared/compose/load.ts'
import type { Cli } from '../command.ts'
import { isInGit } from './checkout.ts'
import { formatRepetition } from './consent.ts'
import { findTop } from './repositories.ts'
import type { ProjectSource } from './source.ts'

/** @throws invalid-argument `choose-files`, `compose-file` */
export async function withRunningFiles<Source extends ProjectSource & ComposeLoadOptions>(
  { argv }: Cli,
  source: Source,
  { RunningSources }: StackSpecs,
): Promise<Source> {
  if (source.paths.length > 0 || source.chosen !== undefined) return source
  // `essaim compose` takes its files before the name of the command.
  const passedWords = source.fileFlag === '-f' ? argv.length - argv.indexOf('compose') - 1 : 0
  const { options, unusual } = chooseComposeFiles(source, {
    sources: RunningSources,
    findTop,
    formatCommand: (flags) => formatRepetition({ argv, passedWords }, flags),
  })
  // A deployer may have recorded the name of a file that is meant only for this machine.
  for (const path of unusual) if (!(await isInGit(path))) throw refuseUntracked(source, path)
  return { ...source, ...options }
}
