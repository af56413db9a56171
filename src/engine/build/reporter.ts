/**
 * Receives the events of a running build. `Printer` formats them for the classic client, and `buildkit/trace.ts` for
 * buildx.
 */
import type { ProgressMessage } from '../../shared/api-types/images.ts'
import type { Instruction } from '../../shared/dockerfile/index.ts'

/** Methods that return a promise resolve when the client can take more. */
export interface BuildReporter {
  /** Number of stages whose progress the client can show at the same time. */
  readonly maxConcurrentStages: number
  /** Runs a stage with a reporter for its steps. */
  stage<T>(run: (reporter: BuildReporter) => Promise<T>): Promise<T>
  /**
   * Announces steps that will run. `begin` reports the start of each.
   * @param stage name of the stage; '' if there is only one stage, or before the first
   */
  expect(steps: readonly Instruction[], stage: string): void
  /** An instruction starts. */
  begin(step: Instruction): Promise<void>
  /** The step's result comes from the cache. */
  cached(): Promise<void>
  /** The step has finished. @param imageId '' if the image has no files yet */
  done(imageId: string): Promise<void>
  /** The ONBUILD instructions of the base image run within this step. */
  triggers(count: number): Promise<void>
  /** A command starts in this container. */
  commandStarts(containerId: string): Promise<void>
  removed(containerId: string): Promise<void>
  /** Output of the command. */
  output(stream: 'stdout' | 'stderr', data: Buffer): Promise<void>
  /** Progress of the transfer of a base image. */
  transfer(message: ProgressMessage): Promise<void>
  warn(text: string): Promise<void>
  /** An instruction continues after an empty line. */
  emptyContinuation(text: string): Promise<void>
  /** A stage is complete. */
  stageBuilt(imageId: string): Promise<void>
  /** The whole build is complete. */
  built(imageId: string): Promise<void>
  tagged(name: string): Promise<void>
}
