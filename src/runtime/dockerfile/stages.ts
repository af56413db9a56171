/** Parses a whole Dockerfile into stages and finds the stages that a target needs. */
import { invalidArgument, messageOf } from '../../shared/base/errors.ts'
import { expandWord, instructionAllowance, type VariableLookup } from './expand.ts'
import { readInstruction, type Action, type Instruction } from './instructions.ts'
import { errorAtLine, MAX_INSTRUCTIONS, readLines } from './lines.ts'
import type { Escape } from './words.ts'

type Of<Name extends Action['is']> = Extract<Instruction, { readonly is: Name }>

export interface Stage {
  readonly from: Of<'FROM'>
  readonly instructions: readonly Instruction[]
}

export interface Dockerfile {
  readonly escape: Escape
  /** ARG instructions before the first FROM. */
  readonly globals: readonly Of<'ARG'>[]
  readonly stages: readonly Stage[]
  /** Instructions that contain an empty line. */
  readonly gaps: readonly string[]
}

/** Bounds the linear search in `stageNamed` and the recursion in `neededStages`. Large real files have a hundred. */
const MAX_STAGES = 1_000

/** @throws invalid-argument `bad-dockerfile` with the line number */
export function parseDockerfile(text: string): Dockerfile {
  const { escape, lines, warnings } = readLines(text)
  const globals: Of<'ARG'>[] = []
  const stages: { from: Of<'FROM'>; instructions: Instruction[] }[] = []
  for (const line of lines) {
    const instruction = withLineNumber(line.number, () => readInstruction(line, escape))
    const stage = stages.at(-1)
    if (instruction.is === 'FROM' && stages.length === MAX_STAGES)
      throw errorAtLine(line.number, `more than ${MAX_STAGES} stages`)
    if (instruction.is === 'FROM') stages.push({ from: instruction, instructions: [] })
    else if (stage !== undefined) stage.instructions.push(instruction)
    else if (instruction.is === 'ARG') globals.push(instruction)
    else
      throw errorAtLine(line.number, 'no build stage in current context: the first instruction has to be FROM, or ARG')
  }
  if (stages.length === 0) throw invalidArgument('bad-dockerfile', 'file with no instructions: there is no FROM')
  return { escape, globals, stages, gaps: warnings }
}

/** Parses the ONBUILD instructions of an image. @throws invalid-argument `bad-dockerfile`, `bad-instruction` */
export function parseTriggers(triggers: readonly string[]): readonly Instruction[] {
  const instructions: Instruction[] = []
  for (const trigger of triggers) {
    const { lines, escape } = readLines(trigger)
    instructions.push(...lines.map((line) => readInstruction(line, escape)))
    if (instructions.length > MAX_INSTRUCTIONS)
      throw invalidArgument('bad-dockerfile', `the base image has more than ${MAX_INSTRUCTIONS} ONBUILD instructions`)
  }
  return instructions
}

function withLineNumber<T>(line: number, read: () => T): T {
  try {
    return read()
  } catch (error) {
    throw errorAtLine(line, messageOf(error))
  }
}

/**
 * Finds an earlier stage by its name in `--from` or `FROM`. Returns undefined when there is none.
 *
 * @param before index of the stage with the reference; only stages before it are searched
 * @param numbers whether a stage's number is also accepted, which only `--from` allows
 */
export function stageNamed(
  stages: readonly Stage[],
  reference: string,
  before: number,
  numbers: boolean,
): number | undefined {
  const name = reference.toLowerCase()
  for (let index = before - 1; index >= 0; index -= 1)
    if (name !== '' && stages[index]?.from.name === name) return index
  return numbers && /^\d+$/.test(name) && Number(name) < before ? Number(name) : undefined
}

/**
 * Returns the index of the stage for `--target`; '' selects the last stage.
 *
 * @throws invalid-argument `no-such-target`
 */
export function findTarget(stages: readonly Stage[], target: string): number {
  if (target === '') return stages.length - 1
  const found = stageNamed(stages, target, stages.length, true)
  if (found !== undefined) return found
  const names = stages.flatMap(({ from }) => (from.name === '' ? [] : [from.name]))
  throw invalidArgument(
    'no-such-target',
    `target stage "${target}" could not be found (${names.length === 0 ? 'no stage has a name' : `there are: ${names.join(', ')}`})`,
  )
}

/**
 * Returns the stages that the target depends on, in order, with the target last. Values of global ARGs are used in the
 * names of base images.
 */
export function neededStages(
  { stages, escape }: Dockerfile,
  target: number,
  lookup: VariableLookup,
): readonly number[] {
  const needed = new Set<number>()
  const work = instructionAllowance()
  const need = (index: number): void => {
    const stage = stages[index]
    if (stage === undefined || needed.has(index)) return
    needed.add(index)
    const others = [
      stageNamed(stages, expandWord(stage.from.base, escape, lookup, work), index, false),
      ...stage.instructions.flatMap(sourcesOf).map((source) => stageNamed(stages, source, index, true)),
    ]
    for (const other of others) if (other !== undefined) need(other)
  }
  need(target)
  return [...needed].sort((a, b) => a - b)
}

/** Returns the names of the images that the target's stages are based on, copy from, or mount. */
export function neededImages(dockerfile: Dockerfile, target: number, lookup: VariableLookup): readonly string[] {
  const { stages, escape } = dockerfile
  const work = instructionAllowance()
  const names = neededStages(dockerfile, target, lookup).flatMap((index) => {
    const base = expandWord(stages[index]?.from.base ?? '', escape, lookup, work)
    const sources = (stages[index]?.instructions ?? [])
      .flatMap(sourcesOf)
      .map((each) => expandWord(each, escape, lookup, work))
    return [
      ...(base === 'scratch' || stageNamed(stages, base, index, false) !== undefined ? [] : [base]),
      ...sources.filter((source) => stageNamed(stages, source, index, true) === undefined),
    ]
  })
  return [...new Set(names)].filter((name) => name !== '')
}

/**
 * Returns the paths and patterns that the instructions read from the context. Returns undefined when the paths cannot
 * be determined: the whole context is then needed.
 */
export function contextPaths(instructions: readonly Instruction[]): readonly string[] | undefined {
  const paths = instructions
    .flatMap(pathsOf)
    .map((path) => path.split('/').filter((part) => part !== '' && part !== '.'))
  const isPlain = (parts: readonly string[]): boolean =>
    parts.length > 0 && parts.every((part) => part !== '..' && !/[$"'\\]/.test(part))
  return paths.every(isPlain) ? [...new Set(paths.map((parts) => parts.join('/')))] : undefined
}

function pathsOf(instruction: Instruction): readonly string[] {
  if (instruction.is === 'COPY') return instruction.from === '' ? instruction.sources : []
  if (instruction.is === 'ADD') return instruction.sources.filter((source) => !/^https?:\/\//.test(source))
  if (instruction.is !== 'RUN') return []
  return instruction.mounts.flatMap((mount) =>
    /(?:^|,)(?:from=|type=(?!bind))/.test(mount) ? [] : [/(?:^|,)(?:source|src)=([^,]+)/.exec(mount)?.[1] ?? ''],
  )
}

/** Returns the stages and images that an instruction copies files from. */
function sourcesOf(instruction: Instruction): readonly string[] {
  if (instruction.is === 'COPY') return instruction.from === '' ? [] : [instruction.from]
  if (instruction.is !== 'RUN') return []
  return instruction.mounts.flatMap((mount) => /(?:^|,)from=([^,]+)/.exec(mount)?.[1] ?? [])
}
