/**
 * Docker Content Trust. With `DOCKER_CONTENT_TRUST=1`, Docker's client verifies or signs tags with a Notary server.
 * Essaim cannot do that, and must not let the user believe that it has.
 */
import { failedPrecondition } from '../shared/base/errors.ts'
import type { Cli, OptionSpec, OptionValues } from './command.ts'
import { FALSE_WORDS } from './flags/index.ts'

export const CONTENT_TRUST: OptionSpec = {
  flags: '--disable-content-trust [bool]',
  bool: true,
  help: 'Skip image verification',
  hidden: true,
}

/** A digest or an id names the content itself, so Docker verifies nothing. */
const NAMES_CONTENT = /(?:^|^sha256:|@sha256:)[0-9a-f]{64}$/

/**
 * Call this before anything changes, in each command in which Docker would verify or sign.
 *
 * @param image the image or plugin that Docker would verify; absent for builds and pushes
 * @throws failed-precondition `content-trust` if the user has asked for it
 */
export function refuseContentTrust({ env }: Pick<Cli, 'env'>, options: OptionValues, image = ''): void {
  const variable = env['DOCKER_CONTENT_TRUST'] ?? ''
  // As in Docker, a value that is no boolean counts as true.
  const isEnabled = variable !== '' && !FALSE_WORDS.has(variable)
  const isDisabled = options['disableContentTrust'] ?? !isEnabled
  if (isDisabled === true || NAMES_CONTENT.test(image)) return
  const fix = isEnabled ? 'unset DOCKER_CONTENT_TRUST' : 'leave out --disable-content-trust=false'
  throw failedPrecondition(
    'content-trust',
    `Essaim does not support Docker Content Trust, so it would neither verify nor sign an image. To continue without it, ${fix}. ` +
      'To check signatures, see the guide "See who signed an image".',
  )
}
