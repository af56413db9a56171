/** Effects on the files that come from a project's directory. */
import { SEED_DIRECTORY } from '../../api-types/seeds.ts'
import { defineEffect } from '../definition.ts'

const describeKeptVersions = (volume: string): string =>
  `their versions are kept in ${SEED_DIRECTORY} of the volume ${volume}`

export const PROJECT_FILE_EFFECTS = {
  'changed-files': defineEffect<{ volume: string; directory: string; files: string; isCertain: boolean }>({
    risk: 'data-loss',
    when: "the project's files replace files that tasks have changed",
    id: ({ volume }) => `changed-files:${volume}`,
    describe: ({ volume, directory, files, isCertain }) => {
      const verb = isCertain ? 'changes' : 'may change'
      return (
        `tasks have changed files of ${directory} that this release ${verb} too: ${files}. ` +
        `The project's versions replace them, and ${describeKeptVersions(volume)}`
      )
    },
  }),

  'deleted-files': defineEffect<{ volume: string; directory: string; files: string }>({
    risk: 'data-loss',
    when: 'your directory lacks files that an earlier release has sent',
    id: ({ volume }) => `deleted-files:${volume}`,
    describe: ({ volume, directory, files }) =>
      `${directory} lacks files that an earlier release has sent, so they are deleted from ${volume}: ${files}`,
  }),

  'deleted-shipped-files': defineEffect<{ volume: string; directory: string; files: string }>({
    risk: 'side-effect',
    describe: ({ volume, directory, files }) =>
      `${directory} lacks files that an earlier release has sent, so they are deleted from ${volume}: ${files}`,
  }),

  'unchecked-files': defineEffect<{ volume: string; directory: string }>({
    risk: 'weaker-protection',
    describe: ({ volume, directory }) =>
      `a node has not said whether tasks have changed the files of ${directory}; ${describeKeptVersions(volume)}`,
  }),

  'returning-files': defineEffect<{ service: string; directory: string }>({
    risk: 'side-effect',
    describe: ({ service, directory }) =>
      `each start of ${service} brings the earlier files of ${directory} back; --prune removes it`,
  }),
}
