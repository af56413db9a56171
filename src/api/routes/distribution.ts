/** The route `/distribution/{name}/json`, which returns a registry's information about an image. */
import type { AuthConfig, DistributionInspect } from '../../engine-api/images.ts'
import type { ApiRoute } from '../route.ts'
import { registryAuth } from './images.ts'

export interface DistributionRouteDeps {
  readonly images: {
    distribution(
      reference: string,
      options: { readonly auth: AuthConfig; readonly signal: AbortSignal },
    ): Promise<DistributionInspect>
  }
}

export function distributionRoutes({ images }: DistributionRouteDeps): readonly ApiRoute[] {
  return [
    {
      method: 'GET',
      path: '/distribution/{name...}/json',
      since: 30,
      handle: async (ctx) =>
        ctx.json(
          200,
          await images.distribution(ctx.params['name'] ?? '', { auth: registryAuth(ctx), signal: ctx.signal }),
        ),
    },
  ]
}
