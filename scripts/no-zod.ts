import type { Plugin } from 'esbuild'

/** Fails the build of a client that would load the schemas of routes, because they would slow down each start. */
export const NO_ZOD: Plugin = {
  name: 'no-zod',
  setup({ onResolve }) {
    onResolve({ filter: /^zod\b/ }, () => ({
      errors: [{ text: 'a client must not load zod: use "import type" for src/shared/api-types/routes' }],
    }))
  },
}
