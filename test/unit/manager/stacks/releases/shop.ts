/** The stack that most tests of releases deploy: web, worker, migration and database. */
import assert from 'node:assert/strict'
import type { Release } from '../../../../../src/shared/api-types/releases.ts'
import { ReleaseScene, type ServiceSketch, type StackSketch } from '../../../../sim/release-scene.ts'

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
  Steps.map(({ Kind, DataAction, Name, State }) => `${DataAction ?? Kind} ${Name} ${State}`)
export const startsOf = (scene: ReleaseScene, image: string) => scene.starts.filter((start) => start.image === image)
