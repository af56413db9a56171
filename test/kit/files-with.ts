import assert from 'node:assert/strict'
import { runCommand } from './cluster.ts'

/**
 * Returns the files in a directory that contain a text. A daemon may delete files during the search. Any other file
 * that cannot be read fails the test, and so does a missing directory.
 */
export async function findFilesWith(text: string, directory: string): Promise<readonly string[]> {
  const args = ['--recursive', '--files-with-matches', '--fixed-strings', '--devices=skip', '-e', text, directory]
  const { status, stdout, stderr } = await runCommand('grep', args, { env: { LC_ALL: 'C' } })
  assert.ok(status <= 2, 'grep was killed')
  const hasVanished = (line: string): boolean =>
    line.startsWith(`grep: ${directory}/`) && line.endsWith(': No such file or directory')
  assert.deepEqual(
    stderr.split('\n').filter((line) => line !== '' && !hasVanished(line)),
    [],
  )
  return stdout.split('\n').filter((line) => line !== '')
}
