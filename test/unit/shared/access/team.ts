/** A simulated cluster in which an admin and two deployers work on the stack `shop`. */
import assert from 'node:assert/strict'
import { ControlService, PutUserRequest } from '../../../../proto/gen/control.ts'
import { ApiSettings, SecretSpec, type ServiceSpec, type StoredUser } from '../../../../proto/gen/objects.ts'
import type { ReleaseRequest, DesiredStack } from '../../../../proto/gen/releases.ts'
import { findAccount, isDelegated } from '../../../../src/shared/access/index.ts'
import { STACK_LABEL } from '../../../../src/shared/base/stack-labels.ts'
import { ReleaseScene, toRequest, type CreateWorker, type StackSketch } from '../../../sim/release-scene.ts'

export type Member = 'admin' | 'ann' | 'mallory'
export type Lists = Readonly<Record<string, readonly string[]>>

/** The images that essaimd would prove for the deployers. */
const IMAGES = ['app:1', 'app:2', 'app:3', 'app:mallory', 'mallory.invalid/app:1']

export const toGrants = (lists: Lists) =>
  Object.fromEntries(Object.entries(lists).map(([name, values]) => [name, { values: [...values] }]))

/** Replaces the grants of a stack, and changes its limits. Agrees to the stops that a revocation needs. */
export function grant(scene: ReleaseScene, lists: Lists, limits = {}, stack = 'shop'): Promise<StoredUser> {
  const { id: reference, meta, spec } = findAccount(scene.view, stack)
  const changed = { ...spec, ...limits, grants: toGrants({ ...lists, Stacks: [stack] }) }
  const request = PutUserRequest.create({ reference, version: meta?.version ?? 0, spec: changed, stopsTasks: true })
  return scene.ask(ControlService.putUser, request)
}

/** Replaces the grants of `shop` as version 0.5.0 did, which stopped nothing. */
export function grantBeforeUpgrade(scene: ReleaseScene, lists: Lists): Promise<void> {
  return scene.write((view) => {
    const account = findAccount(view, 'shop')
    view.update('user', { ...account, spec: { ...account.spec!, grants: toGrants({ ...lists, Stacks: ['shop'] }) } })
  })
}

export class Team {
  readonly scene: ReleaseScene

  private constructor(scene: ReleaseScene) {
    this.scene = scene
  }

  /** `shop` is admin-only. The stack `bank` has the secret `bank_pw`. */
  static async start(createWorker?: CreateWorker): Promise<Team> {
    const team = new Team(await ReleaseScene.start(1, createWorker))
    await team.scene.write((view) => {
      view.update('cluster', { ...(view.cluster() ?? assert.fail()), api: ApiSettings.create({ enabled: true }) })
    })
    await team.createSecret('admin', 'bank_pw', { [STACK_LABEL]: 'bank' })
    return team
  }

  get isDelegated(): boolean {
    return isDelegated(this.scene.view, 'shop')
  }

  /** Makes a member a deployer of `shop`, unless it is one. Returns its id. */
  async add(name: Member): Promise<string> {
    const spec = { annotations: { name }, role: 'deployer', grants: toGrants({ Stacks: ['shop'] }) }
    const [known] = this.scene.view.byName('user', name)
    return (known ?? (await this.scene.ask<StoredUser>(ControlService.putUser, PutUserRequest.create({ spec })))).id
  }

  removeDeployers(): Promise<void> {
    return this.scene.write((view) => {
      for (const { id } of ['ann', 'mallory'].flatMap((name) => view.byName('user', name))) view.remove('user', id)
    })
  }

  /** The admin adds a deployer before its first action. */
  async as<T>(member: Member, act: (scene: ReleaseScene) => Promise<T>): Promise<T> {
    if (member !== 'admin') this.scene.caller = { kind: 'user', userId: await this.add(member), images: IMAGES }
    try {
      return await act(this.scene)
    } finally {
      this.scene.caller = { kind: 'local' }
    }
  }

  /** Its data is the name of the member. */
  async createSecret(
    member: Member,
    name: string,
    labels: Record<string, string> = { [STACK_LABEL]: 'shop' },
  ): Promise<void> {
    const spec = SecretSpec.create({ annotations: { name, labels }, data: Buffer.from(member) })
    await this.as(member, (scene) => scene.ask(ControlService.createSecret, { spec }))
  }

  async setVariables(member: Member, set: Record<string, string>, remove: readonly string[] = []): Promise<void> {
    await this.as(member, (scene) => scene.ask(ControlService.updateStackVariables, { stack: 'shop', set, remove }))
  }
}

export const desiredStackOf = ({ target }: ReleaseRequest): DesiredStack =>
  target?.$case === 'desired' ? target.value : assert.fail()

/** Returns a request with what a sketch cannot say. */
export function toChangedRequest(
  stack: StackSketch,
  fields: Partial<DesiredStack>,
  change = (spec: ServiceSpec) => spec,
): ReleaseRequest {
  const request = toRequest(stack)
  const services = desiredStackOf(request).services.map((entry) => ({
    ...entry,
    spec: entry.spec && change(entry.spec),
  }))
  return { ...request, target: { $case: 'desired', value: { ...desiredStackOf(request), services, ...fields } } }
}
