/**
 * Creates two tap devices, and passes each frame from one to the other after a delay. Not every kernel has netem.
 * Prints a line when the devices exist, and ends when standard input does.
 *
 *     node delay-line.ts <name> <name> <milliseconds>
 */
import { createReadStream, openSync, writeSync } from 'node:fs'
import koffi from 'koffi'

const TUNSETIFF = 0x400454ca
const IFF_TAP_WITHOUT_HEADER = 0x1002
const ioctl = koffi.load('libc.so.6').func('int ioctl(int, unsigned long, void *)')

function openTap(name: string): number {
  const fd = openSync('/dev/net/tun', 'r+')
  const request = Buffer.alloc(40)
  request.write(name)
  request.writeUInt16LE(IFF_TAP_WITHOUT_HEADER, 16)
  if (ioctl(fd, TUNSETIFF, request) !== 0) throw new Error(`cannot create ${name}: error ${koffi.errno()}`)
  return fd
}

function pass(from: number, to: number, delayMs: number): void {
  const send = (frame: Buffer | string): void => {
    try {
      writeSync(to, frame as Buffer)
    } catch {
      // The other device is down, so the frame is lost.
    }
  }
  createReadStream('', { fd: from, highWaterMark: 2048 }).on('data', (frame) => setTimeout(send, delayMs, frame))
}

const [near, far] = process.argv.slice(2, 4).map(openTap) as [number, number]
pass(near, far, Number(process.argv[4]))
pass(far, near, Number(process.argv[4]))
console.log('ready')
// `process.exit` would wait for the blocked reads.
process.stdin.resume().on('end', () => process.kill(process.pid, 'SIGKILL'))
