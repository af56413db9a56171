/** `essaim compose pull`. */
import type { PulledImage } from '../../shared/api-types/routes/pulls.ts'
import { failedPrecondition, invalidArgument } from '../../shared/base/errors.ts'
import { toSafeText } from '../../shared/base/safe-text.ts'
import { listImagesToPull, type PullList } from '../../shared/compose/pulled-images.ts'
import { toClusterName } from '../../shared/compose/cluster-name.ts'
import type { CommandSpec } from '../command.ts'
import { toLines } from '../output/releases.ts'
import { findRegistryAuth } from '../registry-auth.ts'
import { loadProject, openProject } from './project.ts'

const POLICIES: readonly string[] = ['always', 'missing']

export const pull: CommandSpec = {
  name: 'pull',
  arguments: '[service...]',
  help: 'Choose the newest version of each image for the next "up" or "run"',
  options: [
    { flags: '--ignore-buildable', help: 'Skip all services that have "build"' },
    { flags: '--ignore-pull-failures', help: 'Pull the other images if one fails' },
    { flags: '--include-deps', help: 'Also pull the images of dependencies' },
    { flags: '--policy <string>', choices: POLICIES, help: 'Replace the pull_policy ("always", "missing")' },
    { flags: '-q, --quiet', help: 'Print only errors' },
  ],
  async run(cli, services, options) {
    const policy = options['policy'] as string | undefined
    if (policy !== undefined && !POLICIES.includes(policy))
      throw invalidArgument('flag', `invalid --policy ${policy}: use ${POLICIES.join(' or ')}`)
    const project = await openProject(cli, options, 'use')
    const { stack } = project
    const file = await loadProject(cli, project)
    const withDependencies = options['includeDeps'] === true
    const skipsBuildable = options['ignoreBuildable'] === true
    const { images, skipped } = listImagesToPull(file, { stack, services, withDependencies, policy, skipsBuildable })

    const Images = images.map(({ service, image, onlyIfMissing }) => ({
      Service: toClusterName(file, stack, service),
      Image: image,
      RegistryAuth: findRegistryAuth(cli.configDir, image),
      OnlyIfMissing: onlyIfMissing,
    }))
    const body = { Images, IgnoreFailures: options['ignorePullFailures'] === true }
    const reply = await cli
      .client()
      .call('POST /stacks/{name}/pull', { params: { name: stack }, body, signal: cli.signal })

    const failures = reply.Images.filter(({ State }) => State === 'failed').map(formatImage)
    if (!reply.IsRecorded) {
      const summary = 'Nothing was pulled. --ignore-pull-failures pulls the other images.'
      throw failedPrecondition('image-unavailable', [...failures, summary].join('\n'))
    }
    cli.stderr.write(toLines(options['quiet'] === true ? failures : describePull(reply.Images, skipped)))
    return 0
  },
}

function describePull(images: readonly PulledImage[], skipped: PullList['skipped']): readonly string[] {
  const hasNewVersion = images.some(({ State }) => State === 'pulled')
  return [
    ...skipped.map(({ service, reason }) => `Service ${service}: skipped, because ${reason}`),
    ...images.map(formatImage),
    ...(hasNewVersion ? ['The next "essaim compose up" or "run" uses the pulled versions.'] : []),
  ]
}

function formatImage({ Image, State, Digest = '', Error = '' }: PulledImage): string {
  const results = {
    pulled: `pulled ${Digest}`,
    current: 'up to date',
    kept: 'skipped, because its digest or its pull policy fixes the version',
    local: 'skipped, because it was built or loaded on a manager',
    failed: toSafeText(Error),
  }
  return `Image ${Image}: ${results[State]}`
}
