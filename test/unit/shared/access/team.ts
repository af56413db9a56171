/** A simulated cluster in which an admin and two deployers work on the stack `shop`. */
import assert from 'node:assert/strict'
import { ControlService } from '../../../../proto/gen/control.ts'
import { ApiSettings, SecretSpec, StoredUser, type ServiceSpec } from '../../../../proto/gen/objects.ts'
import type { ReleaseRequest, DesiredStack } from '../../../../proto/gen/releases.ts'
import { STACK_LABEL } from '../../../../src/shared/base/stack-labels.ts'
import { ReleaseScene, toRequest, type CreateWorker, type StackSketch } from '../../../sim/release-scene.ts'

export type Member = 'admin' | 'ann' | 'mallory'

/** Only ann has a grant for it. */
export const ANNS_DIRECTORY = '/srv/ann'
/** The images that essaimd would prove for the deployers. */
const IMAGES = ['app:1', 'app:2', 'app:mallory', 'mallory.invalid/app:1']

export class Team {
  readonly scene: ReleaseScene

  private constructor(scene: ReleaseScene) {
    this.scene = scene
  }

  /** The stack `bank` has the secret `bank_pw`. */
  static async start(createWorker?: CreateWorker): Promise<Team> {
    const team = new Team(await ReleaseScene.start(1, createWorker))
    await team.scene.write((view) => {
      for (const [id, directories] of Object.entries({ ann: [ANNS_DIRECTORY], mallory: [] })) {
        const grants = { Stacks: { values: ['shop'] }, HostFolders: { values: directories } }
        view.create('user', StoredUser.create({ id, spec: { annotations: { name: id }, role: 'deployer', grants } }))
      }
      view.update('cluster', { ...(view.cluster() ?? assert.fail()), api: ApiSettings.create({ enabled: true }) })
    })
    await team.createSecret('admin', 'bank_pw', { [STACK_LABEL]: 'bank' })
    return team
  }

  async as<T>(member: Member, act: (scene: ReleaseScene) => Promise<T>): Promise<T> {
    if (member !== 'admin') this.scene.caller = { kind: 'user', userId: member, images: IMAGES }
    try {
      return await act(this.scene)
    } finally {
      this.scene.caller = { kind: 'local' }
    }
  }

  /** Its data is the name of its author. */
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

  /** Leaves the store as a build before level 8 would have written it. */
  forgetAuthors(): Promise<void> {
    const bare = (spec: ServiceSpec | undefined) => spec && { ...spec, authors: undefined }
    return this.scene.write((view) => {
      for (const each of [...view.list('secret')]) view.update('secret', { ...each, author: undefined })
      for (const each of [...view.list('stackVariables')]) view.update('stackVariables', { ...each, authors: {} })
      for (const each of [...view.list('service')])
        view.update('service', { ...each, spec: bare(each.spec), previousSpec: bare(each.previousSpec) })
      for (const each of [...view.list('releaseImages')])
        view.update('releaseImages', { ...each, builds: each.builds.map((build) => ({ ...build, author: undefined })) })
      for (const each of [...view.list('releaseContent')])
        view.update('releaseContent', {
          ...each,
          services: each.services.map((entry) => ({ ...entry, spec: bare(entry.spec) })),
        })
    })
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
