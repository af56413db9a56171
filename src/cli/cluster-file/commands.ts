/** Runs `essaim swarm export`, `diff` and `apply`. See docs/guides/cluster-file.md. */
import { failedPrecondition, invalidArgument, messageOf } from '../../shared/base/errors.ts'
import { readText } from '../../shared/compose/files.ts'
import type { Cli, OptionValues } from '../command.ts'
import { confirmed } from '../confirm.ts'
import { formatChanges, toLines } from '../output/releases.ts'
import { createPaint } from '../output/style.ts'
import { Flags } from '../parse/given-flags.ts'
import { currentDirectory } from '../stack/directory.ts'
import { readTextInput } from '../text-files.ts'
import { planCluster, readCluster } from './plan.ts'
import { readClusterFile } from './read.ts'
import type { SettingStep } from './section.ts'
import { formatClusterFile } from './write.ts'

export async function exportCluster(cli: Cli): Promise<number> {
  cli.stdout.write(formatClusterFile(await readCluster(cli)))
  return 0
}

export async function diffCluster(cli: Cli, options: OptionValues): Promise<number> {
  const steps = await showPlan(cli, options)
  return options['exitCode'] === true && steps.length > 0 ? 2 : 0
}

/** @throws failed-precondition `unconfirmed`, `partly-applied` */
export async function applyCluster(cli: Cli, options: OptionValues): Promise<number> {
  const steps = await showPlan(cli, options)
  if (steps.length === 0) return 0
  await requireConsent(cli, steps, options['yes'] === true)
  for (const [done, step] of steps.entries()) {
    try {
      await step.run()
    } catch (cause) {
      const { Kind, Name } = step.change
      const state = `${done} of ${steps.length} changes were made before; run the command again to make the others`
      throw failedPrecondition('partly-applied', `${Kind} ${Name}: ${messageOf(cause)}\n${state}`, { cause })
    }
  }
  cli.stdout.write(`Made ${steps.length === 1 ? '1 change' : `${steps.length} changes`}.\n`)
  return 0
}

/** A script needs `--yes` only for a change that reaches beyond a setting. */
async function requireConsent(cli: Cli, steps: readonly SettingStep[], hasAgreed: boolean): Promise<void> {
  if (hasAgreed) return
  const isHarmless = steps.every(({ consequences = [] }) => consequences.length === 0)
  if (cli.stdin.isTTY ? await confirmed(cli, 'Make these changes?') : isHarmless) return
  const advice = cli.stdin.isTTY ? '' : ' To accept the consequences without a terminal, add --yes.'
  throw failedPrecondition('unconfirmed', `Nothing was changed.${advice}`)
}

async function showPlan(cli: Cli, options: OptionValues): Promise<readonly SettingStep[]> {
  const path = new Flags(options).text('file')
  if (path === undefined) throw invalidArgument('flag', 'name the cluster file with -f')
  const text = path === '-' ? await readTextInput(cli.stdin) : readText(currentDirectory(), path)
  const file = readClusterFile(text, path, cli.env)
  const { steps, leftovers } = await planCluster(cli, file, options['prune'] === true)
  const paint = createPaint(cli.stdout, cli.env)
  for (const { change, consequences = [] } of steps)
    cli.stdout.write(formatChanges([change], paint) + toLines(consequences.map((each) => `    ! ${each}`)))
  if (steps.length === 0) cli.stdout.write('Nothing to change.\n')
  cli.stderr.write(toLines(leftovers.map((subject) => `${subject} is not in the file; --prune removes it`)))
  return steps
}
