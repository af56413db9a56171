/** Effects on the files that come from a project's directory. */
import { SEED_DIRECTORY } from '../../api-types/seeds.ts'
import { quoteWord } from '../../syntax/shell.ts'
import { defineEffect } from '../definition.ts'

const describeKeptVersions = (volume: string): string =>
  `production's are kept in ${SEED_DIRECTORY} of the volume ${volume}`

export const PROJECT_FILE_EFFECTS = {
  'changed-files': defineEffect<{ volume: string; directory: string; files: string; isCertain: boolean }>({
    risk: 'data-loss',
    when: "the project's files replace files that tasks have changed",
    id: ({ volume }) => `changed-files:${volume}`,
    describe: ({ volume, directory, files, isCertain }) => {
      const verb = isCertain ? 'changes' : 'may change'
      return (
        `production has its own versions of files in ${directory} that this release ${verb} too: ${files}. ` +
        `The project's versions replace them, and ${describeKeptVersions(volume)}`
      )
    },
  }),

  'deleted-files': defineEffect<{ volume: string; directory: string; files: string }>({
    risk: 'data-loss',
    when: 'your directory lacks all the files that an earlier release has sent',
    id: ({ volume }) => `deleted-files:${volume}`,
    describe: ({ volume, directory, files }) =>
      `${directory} lacks files that an earlier release has sent, so they are deleted from ${volume}: ${files}`,
  }),

  'replaced-files': defineEffect<{ volume: string; directory: string; files: string; isCertain: boolean }>({
    risk: 'data-loss',
    when: 'a file that [git does not track](../guides/project-files.md#replace-an-untracked-file) gets other content',
    id: ({ volume }) => `replaced-files:${volume}`,
    standingConsent: ({ directory }) => `local-files=${directory}`,
    describe: ({ directory, files, isCertain }) =>
      `production ${isCertain ? 'would' : 'may'} lose its versions of files in ${directory} that git does not track` +
      `${files && `: ${files}`}. To keep them, deploy without these files. ` +
      `A script that generates them can always pass --confirm local-files=${directory}`,
  }),

  'replaced-secret': defineEffect<{ secret: string }>({
    risk: 'data-loss',
    when: 'a secret whose file git does not track gets other content',
    id: ({ secret }) => `replaced-secret:${secret}`,
    standingConsent: ({ secret }) => `local-secret=${secret}`,
    describe: ({ secret }) =>
      `the secret ${secret}, which git does not track, would get other content. To keep production's, deploy without ` +
      `its file. A script that generates it can always pass --confirm local-secret=${secret}`,
  }),

  'replaced-config': defineEffect<{ config: string }>({
    risk: 'data-loss',
    when: 'a config whose file git does not track gets other content',
    id: ({ config }) => `replaced-config:${config}`,
    standingConsent: ({ config }) => `local-config=${config}`,
    describe: ({ config }) =>
      `the config ${config}, which git does not track, would get other content. ` +
      `A script that generates it can always pass --confirm local-config=${config}`,
  }),

  'replaced-read-only-files': defineEffect<{ path: string; files: string; isCertain: boolean }>({
    risk: 'data-loss',
    when: 'a read-only mount loses a file that git does not track, or gets another version of it',
    id: ({ path }) => `replaced-read-only-files:${path}`,
    standingConsent: ({ path }) => `local-files=${path}`,
    describe: ({ path, files, isCertain }) =>
      `this release replaces ${path}, so production ${isCertain ? 'would' : 'may'} lose its versions of files that ` +
      `git does not track${files && `: ${files}`}. A script that generates them can always pass --confirm local-files=${path}`,
  }),

  'unlisted-read-only-files': defineEffect<{ path: string }>({
    risk: 'data-loss',
    when: 'a read-only mount changes, and no release has recorded its files',
    id: ({ path }) => `unlisted-read-only-files:${path}`,
    standingConsent: ({ path }) => `local-files=${path}`,
    describe: ({ path }) =>
      `this release replaces ${path}, whose files an earlier version of Essaim has not recorded. ` +
      'If git does not track some of them, such as a key, check that this checkout has the same ones',
  }),

  'lost-read-only-files': defineEffect<{ directory: string; files: string }>({
    risk: 'data-loss',
    when: 'a read-only directory loses all its files that git does not track',
    id: ({ directory }) => `lost-read-only-files:${directory}`,
    describe: ({ directory, files }) =>
      `${directory} is read-only, so it becomes an exact copy of yours, and would lose all its files that git does not ` +
      `track, such as ${files}. Get them from the checkout that has deployed them`,
  }),

  'published-env-files': defineEffect<{ directory: string; files: string }>({
    risk: 'exposure',
    when: 'a read-only directory gets env files that nobody has chosen to send, as from a release of an earlier version',
    id: ({ directory }) => `published-env-files:${directory}`,
    describe: ({ directory, files }) =>
      `${directory} would get env files that are not in git, and a web server would publish them: ${files}. ` +
      'An earlier version of the essaim command has sent them. To leave them out, deploy that code with the current one',
  }),

  'kept-files': defineEffect<{ directory: string; files: string }>({
    risk: 'not-applied',
    describe: ({ directory, files }) =>
      `production keeps these files of ${directory}, which this release lacks: ${files}`,
  }),

  'kept-secret': defineEffect<{ secret: string }>({
    risk: 'not-applied',
    describe: ({ secret }) => `the secret ${secret} keeps its content, because its file is missing here`,
  }),

  /** The text follows the mount's place in the Compose file. */
  'kept-host-path': defineEffect<{ hostPath: string }>({
    risk: 'not-applied',
    describe: ({ hostPath }) =>
      `stays the path ${hostPath} of the node, as the stack runs with it; write that path here`,
  }),

  'unsent-files': defineEffect<{ directory: string; files: string }>({
    risk: 'not-applied',
    describe: ({ directory, files }) =>
      `these files of ${directory} are not sent, because git does not track them: ${files}. ` +
      `To send them, add them to git, or use --untracked ${quoteWord(directory)}=ship`,
  }),

  'unsent-databases': defineEffect<{ directory: string; files: string }>({
    risk: 'not-applied',
    describe: ({ directory, files }) =>
      `these files of ${directory} are not sent, because a release never replaces a database: ${files}`,
  }),

  'skipped-build': defineEffect<{ image: string; reason: string }>({
    risk: 'not-applied',
    describe: ({ image, reason }) => `the image ${image} is used: ${reason}`,
  }),

  'unchecked-files': defineEffect<{ volume: string; directory: string }>({
    risk: 'weaker-protection',
    describe: ({ volume, directory }) =>
      `a node has not said whether tasks have changed the files of ${directory}; ${describeKeptVersions(volume)}`,
  }),

  'live-files': defineEffect<{ volume: string; directory: string; services: readonly string[]; files: string }>({
    risk: 'wrong-version',
    when: '`compose run` without `--build` changes the files of a running service',
    id: ({ volume }) => `live-files:${volume}`,
    describe: ({ directory, services, files }) =>
      `your changes in ${directory} would immediately go live in ${services.join(', ')}${files && `: ${files}`}. ` +
      '"essaim stack run" uses the deployed files instead. A script that upgrades can always pass --build',
  }),

  'files-of-command': defineEffect<{ service: string; directory: string }>({
    risk: 'side-effect',
    describe: ({ service, directory }) =>
      `${service} shares ${directory} with the command, so it gets your files too, until it starts again or is deployed`,
  }),

  'returning-files': defineEffect<{ service: string; directory: string }>({
    risk: 'side-effect',
    describe: ({ service, directory }) =>
      `each start of ${service} brings the earlier files of ${directory} back; deploy it too, or remove it with --prune`,
  }),

  /** `service` is the key in the Compose file. The text omits that file's path, which differs between machines. */
  'replaced-host-path': defineEffect<{ service: string; source: string; hostPath: string }>({
    risk: 'wrong-files',
    when: "the project's files take the place of a path on the node",
    id: ({ service }) => `${service}.volumes`,
    describe: ({ service, source, hostPath }) =>
      `services.${service}.volumes: the running service would get ${source} from the project, ` +
      `instead of ${hostPath} of the node`,
  }),

  'replaced-volume': defineEffect<{ service: string; source: string; volume: string }>({
    risk: 'wrong-files',
    when: "the project's files take the place of a volume",
    id: ({ service }) => `${service}.volumes`,
    describe: ({ service, source, volume }) =>
      `services.${service}.volumes: the running service would get the files in ${source}, ` +
      `instead of the volume ${volume}`,
  }),

  'history-in-image': defineEffect<object>({
    risk: 'side-effect',
    describe: () =>
      "the Dockerfile copies the project's history into the image; add .git to .dockerignore, or !.git if the build needs it",
  }),
}
