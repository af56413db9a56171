/** Creates sockets as systemd does: a listening socket to pass to a service, and a socket for notifications. */
import { rmSync } from 'node:fs'
import koffi from 'koffi'

const AF_UNIX = 1
const AF_INET = 2
const SOCK_STREAM = 1
const SOCK_DGRAM = 2
const BUFFER_BYTES = 4_096

const libc = koffi.load('libc.so.6')
const socket = libc.func('int socket(int domain, int type, int protocol)') as (
  domain: number,
  type: number,
  protocol: number,
) => number
const bind = libc.func('int bind(int fd, const void *address, uint32_t size)') as (
  fd: number,
  address: Buffer,
  size: number,
) => number
const listen = libc.func('int listen(int fd, int backlog)') as (fd: number, backlog: number) => number
const recv = libc.func('intptr_t recv(int fd, void *data, size_t size, int flags)')
const close = libc.func('int close(int fd)') as (fd: number) => number

function bound(path: string, type: number): number {
  const address = Buffer.alloc(2 + Buffer.byteLength(path) + 1)
  address.writeUInt16LE(AF_UNIX, 0)
  address.write(path, 2)
  const fd = socket(AF_UNIX, type, 0)
  if (fd < 0 || bind(fd, address, address.length) !== 0) throw new Error(`no socket at ${path}`)
  return fd
}

/** The same as `listenOn` for a TCP port of 127.0.0.1. */
export function listenOnPort(port: number): number {
  const address = Buffer.concat([Buffer.of(AF_INET, 0, port >> 8, port & 255, 127, 0, 0, 1)], 16)
  const fd = socket(AF_INET, SOCK_STREAM, 0)
  if (bind(fd, address, address.length) !== 0 || listen(fd, 16) !== 0) throw new Error(`cannot listen on ${port}`)
  return fd
}

/** Creates a listening socket, and never accepts from it. */
export function listenOn(path: string): number {
  const fd = bound(path, SOCK_STREAM)
  if (listen(fd, 16) !== 0) throw new Error(`cannot listen on ${path}`)
  return fd
}

export function closeFd(fd: number): void {
  close(fd)
}

export class NotifySocket {
  readonly path: string
  readonly #fd: number

  constructor(path: string) {
    this.path = path
    this.#fd = bound(path, SOCK_DGRAM)
  }

  /** Waits for the next message without blocking the main thread. */
  next(): Promise<string> {
    const data = Buffer.alloc(BUFFER_BYTES)
    return new Promise((resolve, reject) => {
      recv.async(this.#fd, data, data.length, 0, (error: Error | null, size: number) => {
        if (error !== null || size < 0) reject(error ?? new Error('recv failed'))
        else resolve(data.subarray(0, Number(size)).toString())
      })
    })
  }

  close(): void {
    close(this.#fd)
    rmSync(this.path, { force: true })
  }
}
