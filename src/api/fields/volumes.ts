/** The fields of `/volumes` requests. */
import { fieldsUnder, type Field } from '../convert/field.ts'

export const VOLUME_CREATE_FIELDS: readonly Field[] = fieldsUnder('', [
  ['Name', 'text', 'name of the volume; generated when empty'],
  ['Driver', 'text', 'local, or a volume plugin'],
  ['DriverOpts', 'labels', 'type, device and o, as for mount'],
  ['Labels', 'labels', 'labels of the volume'],
  ['ClusterVolumeSpec', 'object', '', { refused: 'cluster volumes are not supported: there are no CSI plugins' }],
])
