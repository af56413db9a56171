/** Lists the listening TCP sockets of a network namespace, without connecting to them. Source: proc_net(5). */
import { open } from 'node:fs/promises'
import { systemErrorCode } from './errors.ts'

export interface TcpListener {
  readonly port: number
  /** True if only programs in the same namespace can connect. */
  readonly isLoopback: boolean
  readonly inode: string
}

const LISTEN_STATE = '0A'
/** A container decides how many sockets it has. Further ones are ignored. */
const LISTENER_LIMIT = 4_096
/** 127.0.0.0/8, ::ffff:127.0.0.0/104 and ::1. The kernel prints each 32 bits in the byte order of x86 and Arm. */
const LOOPBACK = /^((0{16}FFFF0000)?\w{6}7F|0{24}01000000)$/

/** Returns the listeners in the namespace of a process, for IPv4 and IPv6. Returns none if the process has exited. */
export async function listTcpListeners(pid: number): Promise<readonly TcpListener[]> {
  return [...(await readTable(`/proc/${pid}/net/tcp`)), ...(await readTable(`/proc/${pid}/net/tcp6`))]
}

async function readTable(path: string): Promise<readonly TcpListener[]> {
  const listeners: TcpListener[] = []
  try {
    await using file = await open(path)
    for await (const line of file.readLines({ autoClose: false })) {
      const [number, local = '', , state, , , , , , inode = ''] = line.trim().split(/\s+/)
      if (number === 'sl') continue
      // The kernel lists the listeners before all connections.
      if (state !== LISTEN_STATE || listeners.length === LISTENER_LIMIT) break
      const [address = '', port = ''] = local.split(':')
      listeners.push({ port: parseInt(port, 16), isLoopback: LOOPBACK.test(address), inode })
    }
  } catch (error) {
    if (!['ENOENT', 'ESRCH', 'EINVAL'].includes(systemErrorCode(error) ?? '')) throw error
  }
  return listeners
}
