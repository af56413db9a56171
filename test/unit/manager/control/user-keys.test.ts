/** The leader's rules for keys: what is made with a credential never outlasts it, in whatever order things happen. */
import assert from 'node:assert/strict'
import { generateKeyPairSync, X509Certificate } from 'node:crypto'
import { test, type TestContext } from 'node:test'
import * as fc from 'fast-check'
import { ApiCertificateRequest, CreateLinkRequest, type UserCaller } from '../../../../proto/gen/control.ts'
import { Passkey, UserSpec } from '../../../../proto/gen/objects.ts'
import { listCredentials, type HeldCredential } from '../../../../src/shared/access/index.ts'
import { systemClock, type Clock } from '../../../../src/shared/base/clock.ts'
import { FEATURE_LEVEL } from '../../../../src/shared/base/feature-level.ts'
import { selectKept } from '../../../../src/manager/backup/retention.ts'
import { jumpClock, YEAR_MS } from '../../../kit/wrong-date.ts'
import { call, startCluster } from './cluster.ts'

const DAY_MS = 86_400_000
const { publicKey: publicKeyPem } = generateKeyPairSync('ec', {
  namedCurve: 'P-256',
  publicKeyEncoding: { type: 'spki', format: 'pem' },
  privateKeyEncoding: { type: 'pkcs8', format: 'pem' },
})

async function startScene(t: TestContext, machineClock?: Clock) {
  const cluster = await startCluster({ machineClock })
  t.after(() => cluster.stop())
  const { store, control } = cluster
  await control.updateApi({ enabled: true, names: undefined }, call)
  await store.update((view) =>
    view.update('cluster', {
      ...view.cluster()!,
      featureLevel: FEATURE_LEVEL,
      api: { ...view.cluster()!.api!, dashboardDomain: 'a.org' },
    }),
  )
  let secrets = 0
  const all = (): readonly HeldCredential[] => store.view((view) => [...view.list('user')].flatMap(listCredentials))
  const callerOf = (held?: HeldCredential): UserCaller | undefined =>
    held && { userId: held.user.id, proof: held.proof }
  const find = (proof: string): HeldCredential => all().find((each) => each.proof === proof) ?? assert.fail(proof)
  const certify = async (by: HeldCredential): Promise<string> => {
    const request = ApiCertificateRequest.create({ publicKeyPem, name: 'laptop', caller: callerOf(by) })
    return new X509Certificate((await control.issueApiCertificate(request, call)).certificatePem).fingerprint256
  }
  const link = async (user: string, by?: HeldCredential, key?: object): Promise<HeldCredential> => {
    const codeHash = `secret ${(secrets += 1)}`
    await control.createLink(CreateLinkRequest.create({ user, codeHash, caller: callerOf(by), key }), call)
    return find(codeHash)
  }
  const start = async (login: { codeHash: string; passkey?: Passkey }): Promise<HeldCredential> => {
    const tokenHash = `secret ${(secrets += 1)}`
    await control.startSession({ ...login, tokenHash, address: '', browser: '' }, call)
    return find(tokenHash)
  }
  return {
    control,
    all,
    callerOf,
    certify,
    link,
    start,
    addUser: (name: string, role: string) =>
      control.putUser({ reference: '', version: 0, spec: UserSpec.create({ annotations: { name }, role }) }, call),
    makeKey: async (user: string, by?: HeldCredential, terms = {}) => find(await certify(await link(user, by, terms))),
    makeSession: async (user: string, by?: HeldCredential) => start({ codeHash: (await link(user, by)).proof }),
    remove: (reference: string, by?: HeldCredential, more = {}) =>
      control.removeCredential({ reference, force: false, caller: callerOf(by), ...more }, call),
  }
}

test('whatever a viewer makes with a key ends at its last date, and is removed with it', async (t) => {
  const scene = await startScene(t)
  await scene.addUser('ana', 'viewer')
  const other = await scene.makeKey('ana')
  const steps = fc.array(fc.constantFrom('key', 'session', 'passkey', 'renewal', 'logout'), { maxLength: 6 })
  let handles = 0
  const property = fc.property(steps, async (chosen) => {
    const root = await scene.makeKey('ana', undefined, { validMs: DAY_MS, renewableMs: 9 * DAY_MS })
    let held = root
    for (const step of chosen) {
      const before = held
      if (step === 'renewal' && held.kind === 'key') {
        await scene.control.useKey({ userId: held.user.id, proof: await scene.certify(held) }, call)
        held = scene.all().find(({ id }) => id === before.id)!
      } else if (step === 'passkey' && held.kind === 'session') {
        const passkey = Passkey.create({ credential: { name: 'phone' }, handle: `${(handles += 1)}` })
        await scene.control.addPasskey({ caller: scene.callerOf(held), passkey }, call)
        const stored = scene.all()[0]!.user.passkeys.at(-1)!
        held = await scene.start({ codeHash: '', passkey: { ...stored, challengeMs: 1 } })
      } else held = await (step === 'key' ? scene.makeKey : scene.makeSession)('ana', held)
      if (step === 'logout' && before.kind === 'session')
        await scene.control.endSession({ reference: before.id, force: false }, call)
    }
    await scene.link('ana', held, {})
    for (const { id, notAfterMs, lastDateMs } of scene.all())
      assert.ok(id === other.id || Math.max(notAfterMs, lastDateMs) <= root.lastDateMs)
    await scene.remove(root.id)
    assert.deepEqual(
      scene.all().map(({ id }) => id),
      [other.id],
    )
    await assert.rejects(scene.link('ana', held), { code: 'certificate-unknown' })
  })
  await fc.assert(property, { numRuns: 25 })
})

test("a colleague's key goes with the admin's key only after a choice, which a viewer does not have", async (t) => {
  const scene = await startScene(t)
  await Promise.all([scene.addUser('boss', 'admin'), scene.addUser('ana', 'viewer')])
  for (const [choice, left] of [
    [{ force: true }, 0],
    [{ keepMade: true }, 1],
  ] as const) {
    const own = await scene.makeKey('boss')
    const given = await scene.makeKey('ana', await scene.makeSession('boss', own))
    await assert.rejects(scene.remove(own.id, given, choice), /not found/)
    await assert.rejects(scene.remove(given.id, given, { keepMade: true }), { code: 'not-granted' })
    await assert.rejects(scene.link('boss', given, {}), { code: 'not-granted' })
    await assert.rejects(scene.remove(own.id), { code: 'made-with-it' })
    await assert.rejects(scene.control.removeUser({ reference: 'boss', force: false }, call), { code: 'made-with-it' })
    await scene.remove(own.id, undefined, choice)
    assert.equal(scene.all().length, left)
  }
})

test('a link makes one key and no session, and a renewal that is never used leaves the old key', async (t) => {
  const scene = await startScene(t)
  await scene.addUser('ana', 'viewer')
  const link = await scene.link('ana', undefined, {})
  await assert.rejects(scene.start({ codeHash: link.proof }), { code: 'link-used' })
  const results = await Promise.allSettled([scene.certify(link), scene.certify(link)])
  assert.deepEqual(results.map(({ status }) => status).sort(), ['fulfilled', 'rejected'])
  const [key] = scene.all()
  await scene.certify(key!)
  await scene.makeSession('ana', key)
  await assert.rejects(scene.certify(await scene.link('ana')), { code: 'no-key' })
})

test('what a stolen session has made can be removed after the thief has logged out', async (t) => {
  const scene = await startScene(t)
  await Promise.all([scene.addUser('ana', 'viewer'), scene.addUser('bob', 'viewer')])
  const own = await scene.makeKey('ana')
  const other = await scene.makeKey('bob')
  for (const by of [own, undefined]) {
    const session = await scene.makeSession('ana', own)
    await scene.makeKey('ana', session)
    await scene.control.endSession({ reference: session.id, force: false }, call)
    await assert.rejects(scene.remove(session.id, other, { force: true }), /not found/)
    await scene.remove(session.id, by, { force: by === undefined })
    assert.deepEqual(new Set(scene.all().map(({ id }) => id)), new Set([own.id, other.id]))
  }
})

test('no number of extra backups removes one that the rule keeps', async () => {
  const property = fc.property(fc.array(fc.boolean(), { maxLength: 30 }), (extras) => {
    const backups = extras.map((extra, index) => ({ extra, timeMs: (index * DAY_MS) / 3 }))
    const rule = [
      { period: 'last', count: 2 },
      { period: 'daily', count: 3 },
    ] as const
    const kept = selectKept(backups, rule)
    assert.deepEqual(
      kept.filter(({ extra }) => !extra),
      selectKept(
        backups.filter(({ extra }) => !extra),
        rule,
      ),
    )
    assert.ok(kept.filter(({ extra }) => extra).length <= 3 && kept.at(-1) === backups.at(-1))
  })
  await fc.assert(property)
})

test('a login while the clock was ahead does not block the passkey, and later logins still work only once', async (t) => {
  const scene = await startScene(t)
  await scene.addUser('ana', 'viewer')
  const session = await scene.makeSession('ana')
  const passkey = Passkey.create({ credential: { name: 'phone' }, handle: '1' })
  await scene.control.addPasskey({ caller: scene.callerOf(session), passkey }, call)
  const logIn = (challengeMs: number): Promise<unknown> =>
    scene.start({ codeHash: '', passkey: { ...scene.all()[0]!.user.passkeys[0]!, challengeMs } })
  await logIn(session.createdAtMs + 365 * DAY_MS)
  await logIn(session.createdAtMs)
  await assert.rejects(logIn(session.createdAtMs), { code: 'passkey-refused' })
})

test('a clock that is ahead deletes no key, and a key from that time lasts no longer than was asked', async (t) => {
  const clock = systemClock()
  const scene = await startScene(t, clock)
  await scene.addUser('ana', 'viewer')
  const terms = { validMs: DAY_MS, renewableMs: 9 * DAY_MS }
  await scene.makeKey('ana', undefined, terms)
  {
    using _ahead = jumpClock(clock, YEAR_MS)
    await scene.makeKey('ana', undefined, terms)
  }
  for (const { user, proof } of scene.all()) await scene.control.useKey({ userId: user.id, proof }, call)
  const toDays = (dateMs: number): number => Math.round((dateMs - Date.now()) / DAY_MS)
  assert.deepEqual(
    scene.all().map(({ notAfterMs, lastDateMs }) => [notAfterMs, lastDateMs].map(toDays)),
    [
      [1, 9],
      [1, 9],
    ],
  )
})

test('the lifetime of a passkey that was added while the clock was ahead begins at its next use', async (t) => {
  const clock = systemClock()
  const scene = await startScene(t, clock)
  await scene.addUser('ana', 'viewer')
  {
    using _ahead = jumpClock(clock, YEAR_MS)
    const caller = scene.callerOf(await scene.makeSession('ana'))
    await scene.control.addPasskey({ caller, passkey: Passkey.create({ credential: { name: 'phone' } }) }, call)
  }
  await scene.start({ codeHash: '', passkey: { ...scene.all()[0]!.user.passkeys[0]!, challengeMs: Date.now() } })
  const years = scene.all().map(({ kind, lastDateMs }) => [kind, Math.round((lastDateMs - Date.now()) / YEAR_MS)])
  assert.deepEqual(Object.fromEntries(years), { passkey: 2, session: 2 })
})
