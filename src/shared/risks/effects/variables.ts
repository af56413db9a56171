/** Effects on variables. They have only names, never values. A key is a name with its env file: see `toFileKey`. */
import { DOT_ENV, formatFileKeys, formatNames } from '../../api-types/stack-variables.ts'
import { quoteWord } from '../../syntax/shell.ts'
import { defineEffect } from '../definition.ts'

/** How the values from the user's machine differ from those of the running release. */
interface LocalValues {
  readonly stack: string
  readonly changedKeys: readonly string[]
  readonly missingKeys: readonly string[]
  /** False if no running release has recorded its variables. All local values then count as changed. */
  readonly hasRunningRecord: boolean
}

const formatSetCommand = (stack: string): string => `"essaim stack env set ${stack} NAME=value"`

function describeLocalValues({ stack, changedKeys, missingKeys, hasRunningRecord }: LocalValues): string {
  const sentences: string[] = []
  if (changedKeys.length > 0) {
    const values = hasRunningRecord ? 'new or changed values' : 'values'
    sentences.push(`these ${values} come from this machine, and are not in git: ${formatFileKeys(changedKeys)}`)
  }
  if (missingKeys.length > 0)
    sentences.push(`these values of the running release are missing on this machine: ${formatFileKeys(missingKeys)}`)
  sentences.push(`If production needs another value, store it with ${formatSetCommand(stack)}`)
  return sentences.join('. ')
}

export const VARIABLE_EFFECTS = {
  'local-variables': defineEffect<LocalValues>({
    risk: 'wrong-variables',
    when: "your machine replaces a value from production's untracked env files, or changes any value of a stack with stored variables",
    consentCovers: ({ changedKeys, missingKeys }) => [...changedKeys.toSorted(), '', ...missingKeys.toSorted()],
    standingConsent: () => 'local-variables',
    describe: (facts) => `${describeLocalValues(facts)}. A script can always pass --confirm local-variables`,
  }),

  'unread-env-file': defineEffect<{ envFile: string; names: readonly string[] }>({
    risk: 'wrong-variables',
    when: "the running release's `--env-file` is forgotten",
    id: ({ envFile }) => `unread-env-file:${envFile}`,
    describe: ({ envFile, names }) =>
      `the running release has ${formatNames(names)} from ${envFile}, which this one does not read. ` +
      `To keep these values, deploy with "essaim compose --env-file ${quoteWord(envFile)} up -d"`,
  }),

  'empty-variables': defineEffect<{ stack: string; names: readonly string[] }>({
    risk: 'wrong-variables',
    when: 'a variable becomes empty',
    consentCovers: ({ names }) => names.toSorted(),
    describe: ({ stack, names }) =>
      `these variables had a value, and would be empty: ${formatNames(names)}. ` +
      `Set them with ${formatSetCommand(stack)}`,
  }),

  'replaced-variables': defineEffect<{ stack: string; keys: readonly string[] }>({
    risk: 'wrong-variables',
    when: 'an edit of the env files changes which services get a stored variable',
    consentCovers: ({ keys }) => keys.toSorted(),
    describe: ({ stack, keys }) =>
      'the env files now differ, so their own lines would replace these variables of the stack: ' +
      `${formatFileKeys(keys)}. To keep one, run "essaim stack env set ${stack} --for FILE NAME=value"`,
  }),

  'orphaned-variables': defineEffect<{ stack: string; names: readonly string[] }>({
    risk: 'wrong-variables',
    when: 'an edit of the env files changes which services get a stored variable',
    consentCovers: ({ names }) => names.toSorted(),
    describe: ({ stack, names }) =>
      `no env file lists these variables any more, so the services with ${DOT_ENV} would get them: ` +
      `${formatNames(names)}. Remove them with "essaim stack env rm ${stack} NAME"`,
  }),

  'undone-variables': defineEffect<{ stack: string; names: readonly string[] }>({
    risk: 'wrong-variables',
    when: '`stack env apply` undoes a rollback or a manual change',
    consentCovers: ({ names }) => names.toSorted(),
    describe: ({ stack, names }) =>
      `a rollback has returned to earlier values of ${formatNames(names)}, ` +
      'and this would bring the newer ones back. ' +
      `To keep what runs, store its values with ${formatSetCommand(stack)}`,
  }),

  'manual-changes': defineEffect<{ fields: readonly string[] }>({
    risk: 'wrong-variables',
    when: '`stack env apply` undoes a rollback or a manual change',
    consentCovers: ({ fields }) => fields,
    describe: ({ fields }) => `the variables would undo these manual changes: ${formatNames(fields)}`,
  }),

  'partial-variables': defineEffect<{ uses: readonly string[] }>({
    risk: 'wrong-variables',
    when: '`stack env apply` cannot change a value everywhere, for example in a build',
    describe: ({ uses }) =>
      `only a deployment can change ${formatNames(uses)}. ` +
      'The earlier value would stay there, and in settings such as images and labels',
  }),

  'lost-variables': defineEffect<{ keys: readonly string[] }>({
    risk: 'wrong-variables',
    when: '`rollback --old-variables` discards a value that no release has used',
    consentCovers: ({ keys }) => keys,
    describe: ({ keys }) => `no release has the stored values of ${formatNames(keys)}, so they would be lost`,
  }),

  'unrecorded-variables': defineEffect<object>({
    risk: 'weaker-protection',
    describe: () =>
      'the release is too large to record its variables, so a rollback to it brings their old values back',
  }),

  'undeployed-service': defineEffect<{ service: string }>({
    risk: 'not-applied',
    describe: ({ service }) => `${service} keeps its values, because it was not part of the last deployment`,
  }),

  /** The stack stores variables that reach no service. */
  'unused-variables': defineEffect<{ variablesOf: string; keys: readonly string[]; envFiles: readonly string[] }>({
    risk: 'not-applied',
    describe: ({ variablesOf, keys, envFiles }) => {
      const problem = `no service uses these variables of the stack: ${formatNames(keys)}`
      if (envFiles.length === 0) return problem
      const command = `essaim stack env set ${variablesOf} --for FILE NAME=value`
      return `${problem}; "${command}" adds a variable to ${envFiles.join(' or ')}`
    },
  }),

  'overriding-variables': defineEffect<{ variablesOf: string; keys: readonly string[] }>({
    risk: 'not-applied',
    describe: ({ variablesOf, keys }) =>
      `your values of ${formatNames(keys)} are not used, because the stack stores different ones; ` +
      `to store yours, run "essaim stack env set ${variablesOf} ${keys[0] ?? 'NAME'}=value"`,
  }),

  'kept-env-file': defineEffect<{ envFile: string; names: readonly string[] }>({
    risk: 'not-applied',
    describe: ({ envFile, names }) =>
      `${envFile} is missing here, so these variables keep the values of the running release: ${formatNames(names)}. ` +
      `To remove them, deploy with an empty ${envFile}`,
  }),

  'withheld-variables': defineEffect<{ variablesOf: string; envFile: string; names: readonly string[] }>({
    risk: 'not-applied',
    describe: ({ variablesOf, envFile, names }) =>
      `${envFile} does not get the stack's ${formatNames(names)}, which may be meant for another service; ` +
      `if it should, use "essaim stack env set ${variablesOf} --for ${quoteWord(envFile)} NAME=value"`,
  }),

  'kept-variables': defineEffect<{ release: number; names: readonly string[] }>({
    risk: 'not-applied',
    describe: ({ release, names }) =>
      `these keep their current values: ${formatNames(names.toSorted())}; ` +
      `--old-variables gives them those of release ${release}`,
  }),

  'unknown-old-variables': defineEffect<{ stack: string; names: readonly string[] }>({
    risk: 'not-applied',
    describe: ({ stack, names }) =>
      `that release has not recorded ${formatNames(names)}; set the earlier values with ${formatSetCommand(stack)}`,
  }),

  'returning-variables': defineEffect<{ release: number; names: readonly string[] }>({
    risk: 'side-effect',
    describe: ({ release, names }) =>
      `release ${release} has no record of its variables, so these get their old values: ${formatNames(names)}`,
  }),

  'returning-settings': defineEffect<{ stack: string; release: number; names: readonly string[] }>({
    risk: 'side-effect',
    describe: ({ stack, release, names }) =>
      `images, ports, labels and other settings return to the earlier values of ${formatNames(names)}, ` +
      'but the next deployment brings the newer ones back; ' +
      `"essaim stack rollback --old-variables ${stack} ${release}" undoes them permanently`,
  }),

  'uncopied-variables': defineEffect<{ stack: string; source: string; names: readonly string[] }>({
    risk: 'not-applied',
    describe: ({ stack, source, names }) =>
      `${stack} does not get these variables of ${source}: ${names.join(', ')}; ` +
      `a copied database keeps its password, so set that with ${formatSetCommand(stack)}`,
  }),
}
