/** Applies the instructions that only change an image's config. */
import type { Allowance } from '../base/allowance.ts'
import { resolvePath } from '../base/clean-path.ts'
import { invalidArgument } from '../base/errors.ts'
import type { StringSet } from '../api-types/containers.ts'
import type { ImageConfig } from '../api-types/images.ts'
import { expandWord, expandWords, instructionAllowance, type VariableLookup } from './expand.ts'
import type { CommandForm, Instruction, Pair } from './instructions.ts'
import type { Escape } from './words.ts'

export const DEFAULT_SHELL: readonly string[] = ['/bin/sh', '-c']

const CONFIGURING = [
  'ENV',
  'LABEL',
  'CMD',
  'ENTRYPOINT',
  'EXPOSE',
  'VOLUME',
  'WORKDIR',
  'USER',
  'STOPSIGNAL',
  'MAINTAINER',
  'SHELL',
  'HEALTHCHECK',
  'ONBUILD',
  'ARG',
] as const

export type ConfigInstruction = Extract<Instruction, { readonly is: (typeof CONFIGURING)[number] }>

export function configures(instruction: Instruction): instruction is ConfigInstruction {
  return (CONFIGURING as readonly string[]).includes(instruction.is)
}

export interface ConfigureContext {
  readonly escape: Escape
  readonly lookup: VariableLookup
  /** Whether this Dockerfile has already set CMD. If not, an ENTRYPOINT removes the CMD of the base image. */
  readonly commandSet: boolean
}

export interface Configured {
  readonly config: ImageConfig
  /** Text of the image's history entry. */
  readonly comment: string
  /** Names of the variables that an ENV has set. */
  readonly variables?: readonly string[]
}

const bad = (message: string): Error => invalidArgument('bad-instruction', message)

/**
 * Applies an instruction to the image's config. It is one long switch, so that all instructions are in one place.
 *
 * @throws invalid-argument `bad-instruction`, `bad-substitution`
 */
export function configure(
  config: ImageConfig,
  instruction: ConfigInstruction,
  { escape, lookup, commandSet }: ConfigureContext,
): Configured {
  const work = instructionAllowance()
  const expand = (word: string): string => expandWord(word, escape, lookup, work)
  const pairs = (given: readonly Pair[]): readonly Pair[] => given.map(([name, value]) => [expand(name), expand(value)])
  switch (instruction.is) {
    case 'ENV': {
      const values = pairs(instruction.pairs)
      return {
        config: { ...config, Env: withVariables(config.Env ?? [], values) },
        comment: describe('ENV', values),
        variables: values.map(([name]) => name),
      }
    }
    case 'LABEL': {
      const values = pairs(instruction.pairs)
      return {
        config: { ...config, Labels: { ...config.Labels, ...Object.fromEntries(values) } },
        comment: describe('LABEL', values),
      }
    }
    case 'ARG': {
      const words = instruction.arguments.map(({ name, value }) => (value === undefined ? name : `${name}=${value}`))
      return { config, comment: `ARG ${words.join(' ')}` }
    }
    case 'CMD': {
      const Cmd = commandWords(instruction.command, config)
      return { config: { ...config, Cmd }, comment: `CMD ${quoted(Cmd)}` }
    }
    case 'ENTRYPOINT': {
      const Entrypoint = commandWords(instruction.command, config)
      const { Cmd, ...rest } = config
      return {
        config: { ...rest, ...(commandSet && Cmd !== undefined ? { Cmd } : {}), Entrypoint },
        comment: `ENTRYPOINT ${quoted(Entrypoint)}`,
      }
    }
    case 'EXPOSE': {
      const words = instruction.words.flatMap((word) => expandWords(word, escape, lookup, work))
      return {
        config: {
          ...config,
          ExposedPorts: { ...config.ExposedPorts, ...setOf(words.flatMap((word) => parsePorts(word, work))) },
        },
        comment: `EXPOSE ${words.join(' ')}`,
      }
    }
    case 'VOLUME': {
      const paths = instruction.words.map(expand).filter((path) => path !== '')
      return {
        config: { ...config, Volumes: { ...config.Volumes, ...setOf(paths) } },
        comment: `VOLUME [${paths.join(' ')}]`,
      }
    }
    case 'WORKDIR': {
      const path = expand(instruction.text)
      const WorkingDir = path.startsWith('/') ? path : resolvePath(config.WorkingDir ?? '/', path)
      return { config: { ...config, WorkingDir }, comment: `WORKDIR ${WorkingDir}` }
    }
    case 'USER':
      return { config: { ...config, User: expand(instruction.text) }, comment: `USER ${expand(instruction.text)}` }
    case 'STOPSIGNAL':
      return {
        config: { ...config, StopSignal: expand(instruction.text) },
        comment: `STOPSIGNAL ${expand(instruction.text)}`,
      }
    case 'SHELL':
      return { config: { ...config, Shell: instruction.words }, comment: `SHELL [${instruction.words.join(' ')}]` }
    case 'HEALTHCHECK':
      return { config: { ...config, Healthcheck: instruction.health }, comment: instruction.shown }
    case 'ONBUILD':
      return {
        config: { ...config, OnBuild: [...(config.OnBuild ?? []), instruction.trigger] },
        comment: `ONBUILD ${instruction.trigger}`,
      }
    case 'MAINTAINER':
      return { config, comment: `MAINTAINER ${instruction.text}` }
  }
}

/** Returns the arguments of a command. The JSON form stays as it is; the shell form is passed to the image's shell. */
export function commandWords({ form, words }: CommandForm, config: ImageConfig): readonly string[] {
  if (form === 'exec') return words
  return [...(config.Shell?.length ? config.Shell : DEFAULT_SHELL), ...words]
}

/** Replaces variables that exist and appends new ones. */
function withVariables(env: readonly string[], pairs: readonly Pair[]): readonly string[] {
  const merged = new Map(env.map((entry) => [entry.split('=', 1)[0] ?? '', entry]))
  for (const [name, value] of pairs) merged.set(name, `${name}=${value}`)
  return [...merged.values()]
}

const describe = (name: string, pairs: readonly Pair[]): string =>
  [name, ...pairs.map(([key, value]) => `${key}=${value}`)].join(' ')
const quoted = (words: readonly string[]): string => `[${words.map((word) => JSON.stringify(word)).join(' ')}]`
const setOf = (names: readonly string[]): StringSet => Object.fromEntries(names.map((name) => [name, {}]))

/**
 * The cost of each port of a range, charged to the instruction's allowance (`instructionAllowance`). One instruction
 * can still expose all ports of all three protocols.
 */
const PORT_WORK = 40

/**
 * Returns the container ports of `80`, `80/udp` or `8000-8010`, each with its protocol. The host's part of `8080:80` is
 * dropped.
 *
 * @throws invalid-argument `bad-instruction`
 */
function parsePorts(word: string, work: Allowance): readonly string[] {
  const [, first = '', last = first, protocol = 'tcp'] =
    /^(?:.*:)?(\d+)(?:-(\d+))?(?:\/(tcp|udp|sctp)?)?$/i.exec(word) ?? []
  const from = Number(first)
  const to = Number(last)
  if (first === '' || to > 65_535 || to < from) throw bad(`invalid containerPort: ${word}`)
  work.spend(PORT_WORK * (to - from + 1))
  return Array.from({ length: to - from + 1 }, (_unused, index) => `${from + index}/${protocol.toLowerCase()}`)
}
