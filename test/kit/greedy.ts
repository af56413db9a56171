/** A container that takes all memory, and a node that has little for it. */
import { totalmem } from 'node:os'

/** Starts workers of 16 MB without end, as php-fpm does under load. For the demo image. */
export const GREEDY_COMMAND: readonly string[] = [
  'sh',
  '-c',
  'while :; do busybox dd if=/dev/zero bs=16M 2>/dev/null | sleep 600 & sleep 0.05; done',
]

/** Returns the flags for an essaimd whose containers have this much memory together. */
export const memoryForContainers = (mebibytes: number): readonly string[] => [
  '--reserved-memory',
  String(totalmem() - mebibytes * 2 ** 20),
]
