/** A create request with simple defaults, for the tests in this directory. */
import type { ContainerCreateRequest } from '../../../src/shared/api-types/containers.ts'
import type { ImageConfig } from '../../../src/shared/api-types/images.ts'
import { completeRequest, type CompleteRequest } from '../../../src/engine/create/create-request.ts'

export const ID = '0123456789abcdef'.repeat(4)

export function whole(request: ContainerCreateRequest, image: ImageConfig = {}): CompleteRequest {
  return completeRequest(ID, { Image: 'busybox', Cmd: ['true'], ...request }, image, {
    network: 'bridge',
    logConfig: { Type: 'json-file', Config: {} },
    runtime: 'crun',
    ipcMode: 'private',
    shmBytes: 67108864,
    cgroupNamespace: 'host',
  })
}
