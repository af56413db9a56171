/** Lists the managers' services from the generated code, so that tests include new ones. */
import { readdirSync } from 'node:fs'
import { join } from 'node:path'
import type { ServiceDefinitionOf } from '../../src/manager/rpc/contract.ts'

const GENERATED = join(import.meta.dirname, '../../proto/gen')

/** Excludes BuildKit's services, which essaimd serves through the Engine API. */
const OF_MANAGERS = '/essaim.v1.'

export async function managerServices(): Promise<readonly ServiceDefinitionOf[]> {
  const found: ServiceDefinitionOf[] = []
  for (const file of readdirSync(GENERATED).filter((name) => name.endsWith('.ts'))) {
    const module = (await import(join(GENERATED, file))) as Record<string, unknown>
    for (const [name, value] of Object.entries(module)) {
      if (!name.endsWith('Service') || typeof value !== 'object' || value === null) continue
      if (
        Object.values(value as ServiceDefinitionOf).every(
          (method) => typeof method.path === 'string' && method.path.startsWith(OF_MANAGERS),
        )
      )
        found.push(value as ServiceDefinitionOf)
    }
  }
  return found
}
