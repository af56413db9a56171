/** Webhooks. A token allows one thing: to have the tag of one service, or the repository of one stack, checked now. */
import { createHash, timingSafeEqual } from 'node:crypto'
import type { Empty, Webhook, WebhookRequest } from '../../../proto/gen/control.ts'
import { failedPrecondition, notFound, resourceExhausted } from '../../shared/base/errors.ts'
import { newClusterObjectId } from '../../shared/base/ids.ts'
import { RateLimit } from '../../shared/base/rate-limit.ts'
import type { ControlParts } from './parts.ts'
import { find } from './references.ts'

/** Per webhook. Each call is written to the Raft log, and causes a request to the registry or the repository. */
const CALLS = { perSecond: 1, burst: 30, maxKeys: 10_000 }

export function webhookHandlers({ store, random }: ControlParts) {
  return {
    /** Returns the service's token. Creates it on the first call. */
    issueWebhook({ reference, rotate }: WebhookRequest): Promise<Webhook> {
      return store.update((view) => {
        const service = find(view, 'service', reference)
        const { id: serviceId, imageUpdate } = service
        if (imageUpdate === undefined)
          throw failedPrecondition(
            'no-image-updates',
            `service ${reference} has no image updates; add the label essaim.update=webhook`,
          )
        if (imageUpdate.webhookToken !== '' && !rotate) return { serviceId, token: imageUpdate.webhookToken }
        const token = newClusterObjectId(random)
        view.update('service', { ...service, imageUpdate: { ...imageUpdate, webhookToken: token } })
        return { serviceId, token }
      })
    },
  }
}

/** Creates the handlers of the service `Webhooks`, which all nodes may call. */
export function createWebhookHandlers({ store, clock }: Pick<ControlParts, 'store' | 'clock'>) {
  const calls = new RateLimit({ clock }, CALLS)
  return {
    /** Stores the request, so that it survives a change of the leader. A wrong token looks like a missing service. */
    async trigger({ serviceId, token }: Webhook): Promise<Empty> {
      await store.update((view) => {
        const service = view.get('service', serviceId)
        const status = service?.imageUpdate
        const [source] = view.byName('gitSource', `/${serviceId}`)
        if (token === '' || !timingSafeEqual(hash(token), hash((source ?? status)?.webhookToken ?? '')))
          throw notFound('webhook-not-found', 'no such webhook')
        if (!calls.take(serviceId))
          throw resourceExhausted('webhook-rate', 'too many calls; try again in a few seconds')
        if (source) view.update('gitSource', { ...source, pollRequests: source.pollRequests + 1 })
        else if (service && status)
          view.update('service', { ...service, imageUpdate: { ...status, requests: status.requests + 1 } })
      })
      return {}
    },
  }
}

function hash(text: string): Buffer {
  return createHash('sha256').update(text).digest()
}
