/** Explains why a port cannot be bound, with dockerd's message. */
import { failedPrecondition, systemErrorCode } from '../../shared/base/errors.ts'

/**
 * Runs `start`. If the port cannot be bound, throws an error that names it.
 *
 * @throws failed-precondition `port-not-available`
 */
export async function listening(
  place: { readonly host: string; readonly port: number },
  start: () => Promise<void>,
): Promise<void> {
  try {
    await start()
  } catch (error) {
    const reason = { EADDRINUSE: 'address already in use', EADDRNOTAVAIL: 'cannot assign requested address' }[
      systemErrorCode(error) ?? ''
    ]
    if (reason === undefined) throw error
    const where = `${place.host}:${String(place.port)}`
    throw failedPrecondition(
      'port-not-available',
      `failed to listen on remote API address: listen tcp ${where}: bind: ${reason}`,
      {
        facts: { port: place.port },
        cause: error,
      },
    )
  }
}
