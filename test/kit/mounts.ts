/** Removes the mounts that a daemon under test has left. */
import { execFileSync } from 'node:child_process'
import { readFileSync } from 'node:fs'

export function removeMountsBelow(directory: string): void {
  const points = readFileSync('/proc/self/mounts', 'utf8')
    .split('\n')
    .map((line) => line.split(' ')[1] ?? '')
    .filter((point) => point.startsWith(`${directory}/`))
  for (const point of points.reverse()) execFileSync('umount', ['-l', point])
}
