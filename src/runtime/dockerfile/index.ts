/**
 * Parses Dockerfiles. Pure: takes text and returns instructions and the image config that they produce.
 *
 * Errors name the line and the allowed values. Callers keep a stage's build arguments (`BuildArguments`) and pass a
 * function that looks up variables. Callers also execute the instructions that create files: RUN, COPY and ADD.
 */
export { BuildArguments } from './arguments.ts'
export { commandWords, configure, configures, DEFAULT_SHELL, type ConfigInstruction } from './configure.ts'
export { expandWord, instructionAllowance, type VariableLookup } from './expand.ts'
export { readInstruction, type CopyAction, type Instruction } from './instructions.ts'
export { readLines } from './lines.ts'
export { readMount, type RunMount } from './mount.ts'
export {
  contextPaths,
  neededImages,
  neededStages,
  parseDockerfile,
  parseTriggers,
  stageNamed,
  findTarget,
  type Dockerfile,
  type Stage,
} from './stages.ts'
export type { Escape } from './words.ts'
