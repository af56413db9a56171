/**
 * Describes the files on which the result of a test file depends, so that a pass can count until one of them changes.
 *
 * A test of a cluster runs nearly all of Essaim, so this is an estimate. It counts the modules that the test imports,
 * the code and pages of its features, and the code that belongs to no single feature.
 */
import { createHash, hash } from 'node:crypto'
import { globSync, readFileSync, statSync } from 'node:fs'
import { join, relative } from 'node:path'
import { findFeatures } from './features.ts'
import { listModules } from './needs.ts'

const SOURCES = ['{bin,dashboard,deploy,docs,proto,src}/**', 'test/apps/images/**', 'README.md', 'package-lock.json']
const PAGE = /^docs\/|\.md$/
/** Every feature is built on this code, whatever words its paths have. */
const FOUNDATION = /^(proto|src\/shared\/base)\//

export interface Inputs {
  /** Differs after any change of the inputs. */
  readonly digest: string
  /** When the test file, or a file of its features, was last modified. */
  readonly changedAtMs: number
}

interface Source {
  readonly path: string
  readonly features: readonly string[]
  readonly modifiedAtMs: number
}

/** Returns a function from the path of a test file to its inputs. It reads each file of the checkout only once. */
export function createInputReader(root: string): (testFile: string) => Inputs {
  const sources = listSources(root)
  const common = sources.filter(({ path, features }) => features.length === 0 && !PAGE.test(path))
  const digests = new Map<string, string>()
  const readDigest = (path: string): string => {
    const digest = digests.get(path) ?? hash('sha256', readFileSync(join(root, path)))
    digests.set(path, digest)
    return digest
  }

  return (testFile) => {
    const features = findFeatures(testFile)
    const own = sources.filter((source) => source.features.some((feature) => features.includes(feature)))
    // Nothing is known about a test without a feature, so every change counts.
    const relevant = features.length === 0 ? sources : [...own, ...common]
    const modules = listModules(join(root, testFile)).map((path) => relative(root, path))
    const paths = [...modules, ...relevant.map(({ path }) => path)]

    const digest = createHash('sha256')
    for (const path of paths) digest.update(`${path} ${readDigest(path)}\n`)
    const times = own.map(({ modifiedAtMs }) => modifiedAtMs)
    return { digest: digest.digest('hex'), changedAtMs: Math.max(statSync(join(root, testFile)).mtimeMs, ...times) }
  }
}

function listSources(root: string): readonly Source[] {
  const paths = globSync(SOURCES, { cwd: root }).sort()
  return paths.flatMap((path) => {
    const stats = statSync(join(root, path))
    const features = FOUNDATION.test(path) ? [] : findFeatures(path)
    return stats.isFile() ? [{ path, features, modifiedAtMs: stats.mtimeMs }] : []
  })
}
