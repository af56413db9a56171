/** Finds out whether this node can start containers, by unpacking an image and running it. Needs no registry. */
import { Readable } from 'node:stream'
import type { NetworkPlane } from '../overlay/contract.ts'
import type { ImageService } from '../runtime/image/contract.ts'
import { packHostPrograms } from '../runtime/image/host-programs.ts'
import { failedPrecondition, hasClass } from '../shared/base/errors.ts'
import { untilAborted } from '../shared/base/lifecycle.ts'
import type { ContainerEngine } from './contract.ts'

const IMAGE = 'essaim.invalid/probe:1'
/** The container starts like a task of a contained stack. No real stack has this name. */
const STACK = '(probe)'
/** A probe takes under a second. A probe that hangs counts as failed. */
const TIMEOUT_MS = 60_000

export interface StartProbeComponents {
  readonly engine: ContainerEngine
  readonly images: Pick<ImageService, 'import' | 'remove'>
  readonly plane: Pick<NetworkPlane, 'network'>
}

/**
 * Returns a function that rejects with the reason if no container can start. Calls at the same time share one probe.
 */
export function createStartProbe(components: StartProbeComponents): () => Promise<void> {
  let running: Promise<void> | undefined
  return () => {
    const signal = AbortSignal.timeout(TIMEOUT_MS)
    running ??= probe(components, signal).finally(() => (running = undefined))
    return untilAborted(running, signal)
  }
}

async function probe({ engine, images, plane }: StartProbeComponents, signal: AbortSignal): Promise<void> {
  // A daemon that was killed may have left the image, which would then not be unpacked again.
  await removeImage(images)
  const archive = await packHostPrograms(['true'], signal)
  await images.import(Readable.from([archive]), { reference: IMAGE, signal })
  try {
    await runContainer(engine, plane.network('bridge') ? 'bridge' : 'none', signal)
  } finally {
    await removeImage(images)
  }
}

async function runContainer(engine: ContainerEngine, network: string, signal: AbortSignal): Promise<void> {
  const HostConfig = { NetworkMode: network, LogConfig: { Type: 'none', Config: {} } }
  const request = { Image: IMAGE, Cmd: ['true'], HostConfig }
  const { id } = await engine.create({ request, temporary: true, userNamespace: STACK })
  try {
    await engine.startContainer(id)
    const { exitCode } = await engine.wait(id, 'not-running', signal)
    if (exitCode !== 0)
      throw failedPrecondition('probe-failed', `the program "true" has exited with status ${exitCode}`)
  } finally {
    await engine.remove(id, { force: true, volumes: true })
  }
}

async function removeImage(images: StartProbeComponents['images']): Promise<void> {
  try {
    await images.remove(IMAGE, { force: true, prune: true })
  } catch (error) {
    if (!hasClass(error, 'not-found')) throw error
  }
}
