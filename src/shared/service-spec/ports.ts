/** Says when two published ports conflict. */
import { PublishMode, type PortConfig } from '../../../proto/gen/objects.ts'

export type NumberedPort = Pick<PortConfig, 'protocol' | 'publishedPort'>

export const toPortKey = ({ protocol, publishedPort }: NumberedPort): string => `${protocol}/${publishedPort}`

/**
 * Returns whether two services may both publish a port in these modes. They may in host mode, because the scheduler
 * places their tasks on different nodes.
 */
export const canShare = (left: PublishMode, right: PublishMode): boolean =>
  left === PublishMode.HOST && right === PublishMode.HOST
