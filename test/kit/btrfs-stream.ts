/** Writes streams for `btrfs receive`, with any commands. Source: fs/btrfs/send.h, version 1. */
import { randomBytes } from 'node:crypto'

const COMMANDS = {
  subvol: 1,
  snapshot: 2,
  mkfile: 3,
  mkdir: 4,
  mknod: 5,
  symlink: 8,
  rename: 9,
  link: 10,
  write: 15,
  clone: 16,
  chmod: 18,
  end: 21,
}
const ATTRIBUTES = {
  uuid: 1,
  ctransid: 2,
  ino: 3,
  mode: 5,
  rdev: 8,
  path: 15,
  pathTo: 16,
  pathLink: 17,
  offset: 18,
  data: 19,
  cloneUuid: 20,
  cloneCtransid: 21,
  clonePath: 22,
  cloneOffset: 23,
  cloneLength: 24,
}

type Values = Partial<Record<keyof typeof ATTRIBUTES, string | number | bigint | Buffer>>
export type StreamCommand = readonly [keyof typeof COMMANDS, Values]

/** Starts a new subvolume. */
export const subvolume = (path: string): StreamCommand => ['subvol', { path, uuid: randomBytes(16), ctransid: 1 }]

export function encodeStream(commands: readonly StreamCommand[]): Buffer {
  const version = Buffer.of(1, 0, 0, 0)
  return Buffer.concat([
    Buffer.from('btrfs-stream\0'),
    version,
    ...[...commands, ['end', {}] as const].map(encodeCommand),
  ])
}

function encodeCommand([name, values]: StreamCommand): Buffer {
  // Commands that create a file need an inode number, which the receiver ignores.
  const attributes = Object.entries({ ino: 257, ...values }).map(([key, value]) => {
    const data = typeof value === 'number' || typeof value === 'bigint' ? encodeNumber(value) : Buffer.from(value)
    const head = Buffer.alloc(4)
    head.writeUInt16LE(ATTRIBUTES[key as keyof Values], 0)
    head.writeUInt16LE(data.length, 2)
    return Buffer.concat([head, data])
  })
  const command = Buffer.concat([Buffer.alloc(10), ...attributes])
  command.writeUInt32LE(command.length - 10, 0)
  command.writeUInt16LE(COMMANDS[name], 4)
  command.writeUInt32LE(crc32c(command), 6)
  return command
}

function encodeNumber(value: number | bigint): Buffer {
  const data = Buffer.alloc(8)
  data.writeBigUInt64LE(BigInt(value))
  return data
}

/** As in the kernel, it starts at 0 and is not inverted. */
function crc32c(data: Buffer): number {
  let crc = 0
  for (const byte of data) {
    crc ^= byte
    for (let bit = 0; bit < 8; bit += 1) crc = (crc >>> 1) ^ (crc & 1 ? 0x82f6_3b78 : 0)
  }
  return crc >>> 0
}
