/**
 * scripts/test.sh imports this before each test file. The cache saves a second of stripping types in each. Unlike
 * NODE_COMPILE_CACHE, it is not passed on to the programs under test.
 */
import { enableCompileCache } from 'node:module'
import { join } from 'node:path'

enableCompileCache(join(import.meta.dirname, '../../node_modules/.cache/compile'))
