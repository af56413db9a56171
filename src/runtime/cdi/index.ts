/**
 * Gives GPUs and other devices to containers, through the Container Device Interface (CDI). A vendor's tool describes
 * each device in a file: the device nodes, libraries, variables and hooks that a container needs for it.
 *
 * Promises: a changed file applies at the next start of a container. An invalid file hides only its own devices.
 *
 * The files are trusted like the daemon's configuration, because hooks run as root on the host.
 * Source: github.com/cncf-tags/container-device-interface, SPEC.md.
 */
export { DeviceCatalog, type DeviceListing } from './catalog.ts'
export { applyEdits } from './edits.ts'
