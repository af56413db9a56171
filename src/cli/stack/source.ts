/** Says where the Compose files of a command come from. */
import { text as readText } from 'node:stream/consumers'
import type { SearchOptions } from '../../shared/compose/find.ts'
import { withMemory } from '../../shared/compose/load.ts'
import type { Cli } from '../command.ts'
import { currentDirectory, toComposePath } from './directory.ts'

/** The local input of `loadComposeFiles`. It can be loaded repeatedly, even if a file is a pipe. */
export interface ProjectSource extends SearchOptions {
  /** The Compose files that the user has named. If there are none, the project's file is searched. */
  readonly paths: readonly string[]
}

/** @param files as the command line names them. For `-`, this reads standard input to its end */
export async function readSource(cli: Cli, files: readonly string[] = []): Promise<ProjectSource> {
  return {
    paths: files.map((path) => toComposePath(path)),
    directory: withMemory(currentDirectory()),
    environment: cli.env,
    stdin: files.includes('-') ? await readText(cli.stdin) : '',
  }
}
