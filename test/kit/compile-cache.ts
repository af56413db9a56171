/** The runner imports this before each test file. The cache saves a second of stripping types in each. */
import { enableCompileCache } from 'node:module'
import { join } from 'node:path'

export const COMPILE_CACHE = join(import.meta.dirname, '../../node_modules/.cache/compile')

enableCompileCache(COMPILE_CACHE)
