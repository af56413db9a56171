/** Says where the Compose files of a command come from. */
import type { ComposeDirectory } from '../../shared/compose/files.ts'
import type { SearchOptions } from '../../shared/compose/find.ts'
import { withMemory } from '../../shared/compose/load.ts'
import { isLfsPointer } from '../../stacks/file-trees/local.ts'
import type { Cli } from '../command.ts'
import { readTextInput } from '../text-files.ts'
import { currentDirectory, toComposePath, toLocalPath } from './directory.ts'
import { refuseLfsPointers } from './upload-check.ts'

/** The local input of `loadComposeFiles`. It can be loaded repeatedly, even if a file is a pipe. */
export interface ProjectSource extends SearchOptions {
  /** The Compose files that the user has named. If there are none, the project's file is searched. */
  readonly paths: readonly string[]
}

/** @param files as the command line names them. For `-`, this reads standard input to its end */
export async function readSource(cli: Cli, files: readonly string[] = []): Promise<ProjectSource> {
  return {
    paths: files.map((path) => toComposePath(path)),
    directory: withMemory(withoutLfsPointers(currentDirectory())),
    environment: cli.env,
    stdin: files.includes('-') ? await readTextInput(cli.stdin) : '',
  }
}

/** Secrets, configs and env files may be in Git LFS too. */
function withoutLfsPointers(directory: ComposeDirectory): ComposeDirectory {
  const read = (path: string): Uint8Array | undefined => {
    const content = directory.read(path)
    if (content && isLfsPointer(content)) throw refuseLfsPointers([toLocalPath(path)])
    return content
  }
  return { ...directory, read }
}
