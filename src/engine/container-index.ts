/** Holds all containers of the node. They are found by id, the beginning of an id, or name. */
import { alreadyExists, conflict, invalidArgument, notFound } from '../shared/base/errors.ts'
import { isShortId } from '../shared/base/ids.ts'
import type { Container } from './container.ts'
import { imageIdsOf } from './files/image-mounts.ts'

const NAME = /^\/?[a-zA-Z0-9][a-zA-Z0-9_.-]+$/

export class ContainerIndex {
  readonly #byId = new Map<string, Container>()
  /** Ids by name, including containers that are being created. */
  readonly #names = new Map<string, string>()
  /** Images of containers that are being created, by container id. */
  readonly #creating = new Map<string, string>()

  /** @throws not-found `no-such-container`; invalid-argument `ambiguous-reference` */
  get(reference: string): Container {
    const found = this.find(reference)
    if (!found) throw notFound('no-such-container', `No such container: ${reference}`)
    return found
  }

  /** @throws invalid-argument `ambiguous-reference` if several ids have the prefix */
  find(reference: string): Container | undefined {
    const name = reference.replace(/^\//, '')
    const exact = this.#byId.get(reference) ?? this.#byId.get(this.#names.get(name) ?? '')
    if (exact || !/^[0-9a-f]{1,64}$/.test(reference)) return exact
    let match: Container | undefined
    for (const [id, container] of this.#byId) {
      if (!id.startsWith(reference)) continue
      if (match) throw invalidArgument('ambiguous-reference', `multiple IDs found with provided prefix: ${reference}`)
      match = container
    }
    return match ?? this.findByAlias(reference)
  }

  /** Returns the running container with this `TaskExtras.idAlias`. */
  findByAlias(alias: string): Container | undefined {
    return isShortId(alias) ? this.#byId.values().find((container) => container.hasIdAlias(alias)) : undefined
  }

  /** Reserves a name for a new container. @throws invalid-argument `bad-container-name`; conflict `name-in-use` */
  reserve(name: string, id: string): string {
    if (!NAME.test(name))
      throw invalidArgument(
        'bad-container-name',
        `Invalid container name (${name}), only [a-zA-Z0-9][a-zA-Z0-9_.-] are allowed`,
      )
    const bare = name.replace(/^\//, '')
    const owner = this.#names.get(bare)
    if (owner !== undefined) {
      throw conflict(
        'name-in-use',
        `Conflict. The container name "/${bare}" is already in use by container "${owner}". ` +
          'You have to remove (or rename) that container to be able to reuse that name.',
        { facts: { name: bare, owner } },
      )
    }
    this.#names.set(bare, id)
    return bare
  }

  /**
   * Protects an image from removal while a container is created from it. @returns the function that releases the image
   */
  holdImage(id: string, imageId: string): () => void {
    this.#creating.set(id, imageId)
    return () => this.#creating.delete(id)
  }

  /** Returns the containers of an image, including those that mount it and those being created. */
  usersOf(imageId: string): readonly { readonly id: string; readonly container: Container | undefined }[] {
    const present = this.all().filter(
      ({ facts }) => facts.imageId === imageId || facts.mounts.some((mount) => imageIdsOf(mount).includes(imageId)),
    )
    const creating = [...this.#creating].filter(([id, image]) => image === imageId && !this.#byId.has(id))
    return [
      ...present.map((container) => ({ id: container.id, container })),
      ...creating.map(([id]) => ({ id, container: undefined })),
    ]
  }

  isFree(name: string): boolean {
    return !this.#names.has(name)
  }

  release(name: string): void {
    this.#names.delete(name)
  }

  /** Returns the id for which a name is reserved. */
  idOfName(name: string): string | undefined {
    return this.#names.get(name)
  }

  releaseNamesOf(id: string): void {
    for (const [name, owner] of this.#names) if (owner === id) this.#names.delete(name)
  }

  /** @throws already-exists `container-exists` if the id is in use */
  add(container: Container): void {
    if (this.#byId.has(container.id))
      throw alreadyExists('container-exists', `Conflict. The container id ${container.id} exists already`)
    this.#byId.set(container.id, container)
    this.#names.set(container.facts.name, container.id)
  }

  remove(container: Container): void {
    this.#byId.delete(container.id)
    if (this.#names.get(container.facts.name) === container.id) this.#names.delete(container.facts.name)
  }

  all(): readonly Container[] {
    return [...this.#byId.values()]
  }
}
