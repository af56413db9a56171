/** Ends responses that arrive too slowly. undici only limits the pause between two bytes. */
import type { Dispatcher } from 'undici'
import type { Clock, Timer } from '../../shared/base/clock.ts'
import { unavailable } from '../../shared/base/errors.ts'

/** A response must end, or deliver this many bytes, within `PERIOD_S`. That is about 1 KB per second. */
export const LEAST_BYTES = 64 * 1024
const PERIOD_S = 60

/**
 * Returns an interceptor that fails slow responses with `transfer-too-slow`, which may be retried.
 *
 * @param fromRequest also limits the wait for the headers to one period; not for uploads
 */
export function requireLeastRate(clock: Clock, { fromRequest = false } = {}): Dispatcher.DispatcherComposeInterceptor {
  return (dispatch) => (options, handler) =>
    dispatch(options, watched(handler, clock, String(options.origin), fromRequest))
}

function watched(
  handler: Dispatcher.DispatchHandler,
  clock: Clock,
  origin: string,
  fromRequest: boolean,
): Dispatcher.DispatchHandler {
  let timer: Timer | undefined
  let bytes = 0
  let waitedS = 0
  const tick = (controller: Dispatcher.DispatchController): void => {
    if (bytes >= LEAST_BYTES) {
      bytes = 0
      waitedS = 0
    }
    // Do not count the time while our own reader has paused the response: the server cannot send then.
    else if (!controller.paused) waitedS += 1
    if (waitedS < PERIOD_S) return
    timer?.clear()
    const message = `${origin} sent less than ${LEAST_BYTES} bytes in ${PERIOD_S} seconds`
    controller.abort(unavailable('transfer-too-slow', message))
  }
  return {
    onRequestStart(controller, context) {
      if (fromRequest) timer ??= clock.every(1_000, () => tick(controller))
      handler.onRequestStart?.(controller, context)
    },
    onResponseStart(controller, status, ...head) {
      // A server can send any number of interim responses (1xx).
      if (status >= 200) waitedS = 0
      timer ??= clock.every(1_000, () => tick(controller))
      handler.onResponseStart?.(controller, status, ...head)
    },
    onResponseData(controller, chunk) {
      bytes += chunk.length
      handler.onResponseData?.(controller, chunk)
    },
    onResponseEnd(controller, trailers) {
      timer?.clear()
      handler.onResponseEnd?.(controller, trailers)
    },
    onResponseError(controller, error) {
      timer?.clear()
      handler.onResponseError?.(controller, error)
    },
  }
}
