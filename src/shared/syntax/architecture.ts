/** The names of CPU architectures. */

/** Maps architecture names reported by nodes to the names used by images. */
const SAME_ARCHITECTURE: Readonly<Record<string, string>> = { x86_64: 'amd64', aarch64: 'arm64' }

export const imageArchitecture = (architecture: string): string =>
  SAME_ARCHITECTURE[architecture.toLowerCase()] ?? architecture.toLowerCase()
