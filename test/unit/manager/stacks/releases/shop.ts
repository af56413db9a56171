/** The stack that most tests of releases deploy: web, worker, migration and database. */
import assert from 'node:assert/strict'
import type { ReleaseRequest } from '../../../../../proto/gen/releases.ts'
import type { Release } from '../../../../../src/shared/api-types/releases.ts'
import { ReleaseScene, toRequest, type ServiceSketch, type StackSketch } from '../../../../sim/release-scene.ts'

export function shop(image: string, changes: Readonly<Record<string, ServiceSketch>> = {}): StackSketch {
  const services: Record<string, ServiceSketch> = {
    worker: { image },
    web: { image, replicas: 2, port: 80, needs: { migrate: 'COMPLETED' } },
    migrate: { image, replicas: 'job', needs: { db: 'HEALTHY' } },
    db: { image: 'postgres:16', directory: '/srv/db' },
  }
  for (const [name, fields] of Object.entries(changes)) services[name] = { ...services[name], ...fields }
  return { services }
}

export async function withShop(changes: Readonly<Record<string, ServiceSketch>> = {}): Promise<ReleaseScene> {
  const scene = await ReleaseScene.start()
  assert.equal((await scene.deploy(shop('app:1', changes))).State, 'complete')
  return scene
}

export const OLD = ['shop_db postgres:16', 'shop_web app:1', 'shop_web app:1', 'shop_worker app:1']
export const stepsOf = ({ Steps }: Release): readonly string[] =>
  Steps.map(({ Kind, Name, State }) => `${Kind} ${Name} ${State}`)
export const startsOf = (scene: ReleaseScene, image: string) => scene.starts.filter((start) => start.image === image)

/** Makes each run of a service exit with 1, until the returned function is called. */
export function keepCrashing(scene: ReleaseScene, name: string): () => void {
  let isCrashing = true
  const crash = (): void => {
    if (!isCrashing) return
    for (const { worker, taskId } of scene.running(name)) worker.containers.exit(taskId, { exitCode: 1, error: '' })
    scene.cluster.clock.after(500, crash)
  }
  crash()
  return () => (isCrashing = false)
}

/** Returns the request of `compose run` for a service and these dependencies. */
export function toRunRequest(stack: StackSketch, service: string, ...dependencies: readonly string[]): ReleaseRequest {
  const request = toRequest(stack)
  assert.ok(request.target?.$case === 'desired')
  const whole = request.target.value
  const selected = [service, ...dependencies].map((name) => `shop_${name}`)
  const value = {
    ...whole,
    run: `shop_${service}`,
    isPartial: true,
    services: whole.services.filter(({ name, preStartOf }) => selected.includes(preStartOf || name)),
    omittedServices: whole.services.map(({ name }) => name).filter((name) => !selected.includes(name)),
  }
  return { ...request, target: { $case: 'desired', value } }
}
