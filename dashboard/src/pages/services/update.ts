import type { Service, ServiceSpec } from '../../../../src/shared/api-types/swarm.ts'
import { api } from '../../api.ts'

export const CONTAINER_FILES = 'Files that the replaced tasks have written outside volumes are lost.'

/** Changes the newest spec, so that a colleague's change since the page was loaded is kept. Returns the warnings. */
export async function update(
  { ID }: Service,
  change: (spec: ServiceSpec) => ServiceSpec,
  {
    rollback,
    resolvesImage = false,
  }: { readonly rollback?: number | undefined; readonly resolvesImage?: boolean } = {},
): Promise<string | undefined> {
  const params = { id: ID }
  const { Spec, Version } = await api.call('GET /services/{id}', { params })
  // Otherwise a service with a bare tag would get today's image.
  const query = { version: Version.Index, rollback, chooseOrder: '1', resolveImage: resolvesImage ? undefined : '0' }
  const reply = await api.call('POST /services/{id}/update', { params, query, body: change(Spec) })
  return reply?.Warnings?.join(' ') || undefined
}
