/**
 * WebAuthn for the dashboard. Only a manager on which somebody uses a passkey loads this file.
 *
 * A challenge is a time and its signature, so strangers cannot fill a table, and any manager can check it. The leader
 * accepts each time only once for a passkey.
 */
import { createHmac, randomBytes, timingSafeEqual } from 'node:crypto'
import { generateAuthenticationOptions, generateRegistrationOptions } from '@simplewebauthn/server'
import { verifyAuthenticationResponse, verifyRegistrationResponse } from '@simplewebauthn/server'
import type { AuthenticationResponseJSON, RegistrationResponseJSON } from '@simplewebauthn/server'
import { decodeAttestationObject, isoBase64URL } from '@simplewebauthn/server/helpers'
import { Passkey, type StoredUser } from '../../../proto/gen/objects.ts'
import { nameOf } from '../../shared/service-spec/lookups.ts'
import type { PasskeyRequest } from '../../shared/api-types/keys.ts'
import { callerOf } from '../../api/routes/access/users.ts'
import {
  failedPrecondition,
  invalidArgument,
  messageOf,
  unauthenticated,
  unlessMalformed,
} from '../../shared/base/errors.ts'
import type { Caller } from '../../api/own-route.ts'
import type { GateNeeds } from './gate.ts'

/** Time to find the phone. It also covers the difference between the managers' clocks. */
const CHALLENGE_MS = 5 * 60_000
const SIGNATURE_BYTES = 32
const MAX_RESPONSE_CHARACTERS = 16_384

export class Passkeys {
  readonly #needs: Pick<GateNeeds, 'clock' | 'control' | 'directory'>

  constructor(needs: Pick<GateNeeds, 'clock' | 'control' | 'directory'>) {
    this.#needs = needs
  }

  /**
   * Returns the options for `navigator.credentials.create`.
   *
   * @throws failed-precondition `no-session` without a dashboard session
   */
  async offer(ctx: Caller): Promise<object> {
    const user = this.#requireSession(ctx)
    return generateRegistrationOptions({
      rpName: 'Essaim',
      rpID: this.#domain,
      userName: nameOf(user),
      userID: new Uint8Array(Buffer.from(user.id)),
      challenge: this.#createChallenge(`add ${ctx.proof ?? ''}`),
      timeout: CHALLENGE_MS,
      excludeCredentials: user.passkeys.map(({ handle }) => ({ id: handle })),
      authenticatorSelection: { residentKey: 'required', userVerification: 'required' },
    })
  }

  /** @throws invalid-argument `bad-passkey` */
  async add(ctx: Caller, { Name = '', Response = '' }: PasskeyRequest): Promise<void> {
    this.#requireSession(ctx)
    const site = await this.#describeSite()
    const verify = async () => {
      const response = parseResponse(Response) as RegistrationResponseJSON
      requireNoCertificates(response)
      const expectedChallenge = (text: string): boolean => this.#readChallenge(text, `add ${ctx.proof ?? ''}`) > 0
      const { registrationInfo } = await verifyRegistrationResponse({ ...site, response, expectedChallenge })
      if (registrationInfo === undefined) throw new Error('its signature is wrong')
      return registrationInfo.credential
    }
    const { id, publicKey, counter } = await verify().catch((cause: unknown) => {
      throw invalidArgument('bad-passkey', `the passkey is not valid: ${messageOf(cause)}`, { cause })
    })
    const passkey = Passkey.create({
      credential: { name: Name },
      handle: id,
      publicKey: Buffer.from(publicKey),
      counter,
    })
    await this.#needs.control.addPasskey({ caller: callerOf(ctx), passkey }, ctx.signal)
  }

  /** Returns the options for `navigator.credentials.get`. They name no user and no passkey. */
  challenge(): Promise<object> {
    const challenge = this.#createChallenge('login')
    return generateAuthenticationOptions({
      rpID: this.#domain,
      challenge,
      timeout: CHALLENGE_MS,
      userVerification: 'required',
    })
  }

  /** Returns the passkey that has signed a login, with its new counter and challenge. @throws unauthenticated */
  async verify(text: string): Promise<Passkey> {
    const refuse = (why: string): never => {
      throw unauthenticated('passkey-refused', why)
    }
    const response = parseResponse(text) as AuthenticationResponseJSON
    const passkey = this.#needs.directory.passkeys.find(({ handle }) => handle === response.id)
    if (passkey === undefined) return refuse('the cluster does not know this passkey; it may have been removed')
    const credential = { id: passkey.handle, publicKey: new Uint8Array(passkey.publicKey), counter: passkey.counter }
    let challengeMs = 0
    const expectedChallenge = (sent: string): boolean => (challengeMs = this.#readChallenge(sent, 'login')) > 0
    const options = { ...(await this.#describeSite()), response, credential, expectedChallenge }
    // The library's messages quote the request, and would reach the audit log.
    // eslint-disable-next-line essaim/no-discarded-errors -- every error refuses the login
    const result = await verifyAuthenticationResponse(options).catch(() => undefined)
    if (result?.verified !== true) return refuse('the response of the passkey is wrong or too old; try again')
    return { ...passkey, counter: result.authenticationInfo.newCounter, challengeMs }
  }

  get #domain(): string {
    return this.#needs.directory.settings?.dashboardDomain ?? ''
  }

  /**
   * Subdomains and other ports may ask for the same passkey, and a service may serve them. So the origin must be exact.
   */
  async #describeSite() {
    const { settings } = await this.#needs.control.getHttp({})
    const expectedOrigin = new URL(`https://${this.#domain}:${settings?.httpsPort ?? 443}`).origin
    return { expectedOrigin, expectedRPID: this.#domain, requireUserVerification: true }
  }

  #requireSession({ user, proof = '' }: Caller): StoredUser {
    if (user !== undefined && this.#needs.directory.find({ kind: 'session', id: proof })) return user
    throw failedPrecondition(
      'no-session',
      'add a passkey in the dashboard that the managers serve: see "essaim dashboard link"',
    )
  }

  #sign(body: Buffer, purpose: string): Buffer {
    return createHmac('sha256', this.#needs.directory.challengeKey).update(body).update(purpose).digest()
  }

  #createChallenge(purpose: string): Uint8Array<ArrayBuffer> {
    const body = randomBytes(24)
    body.writeDoubleBE(Math.floor(this.#needs.clock.wallMs()))
    return new Uint8Array(Buffer.concat([this.#sign(body, purpose), body]))
  }

  /** Returns when the challenge was made, or 0 if it is not a recent one of this cluster. */
  #readChallenge(text: string, purpose: string): number {
    const bytes = Buffer.from(text, 'base64url')
    const signature = bytes.subarray(0, SIGNATURE_BYTES)
    const body = bytes.subarray(SIGNATURE_BYTES)
    if (body.length !== 24 || !timingSafeEqual(signature, this.#sign(body, purpose))) return 0
    const madeMs = body.readDoubleBE()
    return Math.abs(this.#needs.clock.wallMs() - madeMs) <= CHALLENGE_MS ? madeMs : 0
  }
}

function parseResponse(text: string): object {
  const response = text.length <= MAX_RESPONSE_CHARACTERS && unlessMalformed(() => Object(JSON.parse(text)) as object)
  if (response) return response
  throw invalidArgument('bad-passkey', "the passkey must be the browser's PublicKeyCredential, as JSON text")
}

/**
 * We ask for no attestation. The library would fetch the revocation lists that a forged one names, also from inner
 * addresses.
 */
function requireNoCertificates({ response }: RegistrationResponseJSON): void {
  const attestation = decodeAttestationObject(isoBase64URL.toBuffer(response.attestationObject))
  const isPlain =
    ['none', 'packed'].includes(attestation.get('fmt')) && attestation.get('attStmt').get('x5c') === undefined
  if (!isPlain) throw new Error('it comes with a certificate of its maker, which was not asked for')
}
