/**
 * Stores image layers and the root filesystems that are based on them.
 *
 * A layer is unpacked once, under its chain id. It becomes visible only when it is complete and its digest is correct.
 * Containers share layers through overlayfs, and each has a writable directory. Unfinished work after a crash is in one
 * directory, which the next start unmounts and empties.
 *
 * Callers: start the layer store before the snapshots. Keep the data root on a filesystem that
 * overlayfs accepts. Remove a layer only when neither an image nor `usedChains()` refers to it.
 */
export { entriesTar, directoryTar } from './archive.ts'
export { treeSize } from './changes.ts'
export { decompress } from './compression.ts'
export { extract } from './extract.ts'
export { extractInto, type ExtractIntoOptions } from './extract-into.ts'
export { mountPointsBelow } from './overlay-mount.ts'
export { resolveWithin } from './resolve.ts'
export { TarParser } from '../../shared/tar/parser.ts'
export { spreadSubdirectories } from './linux/spreading.ts'
export { syncFilesystem } from './linux/syscalls.ts'
export { findKeptFile } from './kept-files.ts'
