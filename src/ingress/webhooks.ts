/**
 * Responds to the webhooks of image updates and repositories, which HAProxy passes to essaimd. Only the leader can
 * check their tokens.
 */
import { createServer, type IncomingMessage, type Server } from 'node:http'
import type { Webhook } from '../../proto/gen/control.ts'
import type { Clock } from '../shared/base/clock.ts'
import { hasCode, messageOf } from '../shared/base/errors.ts'
import type { Logger } from '../shared/base/logger.ts'
import { RateLimit } from '../shared/base/rate-limit.ts'
import { WEBHOOK_PATH } from '../shared/api-types/swarm.ts'

export interface WebhookComponents {
  readonly clock: Clock
  readonly logger: Logger
  /** Passes a call to the leader. */
  triggerWebhook(webhook: Webhook, signal: AbortSignal): Promise<unknown>
}

/** Anyone can call, and each call costs a manager a TLS handshake. Beyond these limits, the response is 429. */
const PER_CLIENT = { perSecond: 1, burst: 30, maxKeys: 10_000 }
const PER_NODE = { perSecond: 10, burst: 100, maxKeys: 1 }
const LEADER_TIMEOUT_MS = 30_000

/** The texts say nothing about the cluster, because the caller may be a stranger. */
const RESPONSES = {
  202: 'accepted',
  404: 'no such webhook',
  405: 'use POST',
  429: 'too many calls; try again in a few seconds',
  503: 'the managers do not respond; try again later',
} as const

export class WebhookServer {
  readonly #components: WebhookComponents
  readonly #perClient: RateLimit
  readonly #perNode: RateLimit
  readonly server: Server

  constructor(components: WebhookComponents) {
    this.#components = components
    this.#perClient = new RateLimit(components, PER_CLIENT)
    this.#perNode = new RateLimit(components, PER_NODE)
    this.server = createServer((request, response) => {
      void this.#handle(request).then((status) => {
        response.writeHead(status, { 'Content-Type': 'text/plain', Allow: 'POST' }).end(`${RESPONSES[status]}\n`)
      })
    })
    this.server.on('error', (error) => components.logger.warn({ error }, 'webhooks cannot be accepted'))
  }

  async #handle({ method, url = '', headers }: IncomingMessage): Promise<keyof typeof RESPONSES> {
    const [, serviceId, token] = /^(\w{25})\/(\w{25})(?:\?|$)/.exec(url.split(WEBHOOK_PATH)[1] ?? '') ?? []
    if (serviceId === undefined || token === undefined) return 404
    if (method !== 'POST') return 405
    if (!this.#perClient.take(String(headers['x-real-ip'])) || !this.#perNode.take('')) return 429
    try {
      await this.#components.triggerWebhook({ serviceId, token }, AbortSignal.timeout(LEADER_TIMEOUT_MS))
      return 202
    } catch (error) {
      if (hasCode(error, 'webhook-not-found')) return 404
      if (hasCode(error, 'webhook-rate')) return 429
      this.#components.logger.warn({ serviceId, error: messageOf(error) }, 'a webhook does not reach the leader')
      return 503
    }
  }
}
