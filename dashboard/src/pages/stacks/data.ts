/** Loads the releases of a stack. */
import { isInProgress, type Release, type ReleaseContent } from '../../../../src/shared/api-types/releases.ts'
import { api } from '../../api.ts'
import { useLive, useLoader, type Live } from '../../data/live.ts'

/** No event tells of a step or of a line of a build. */
const PROGRESS_MS = 700
const HOUR_MS = 3_600_000
/** The page shows this much of the end of a build's log. */
const LOG_CHARACTERS = 100_000

const toParams = (release: Release | undefined) => ({ name: release?.Stack ?? '', number: release?.Number ?? 0 })

/** Returns the releases, newest first. */
export function useReleases(stack: string): Live<readonly Release[]> {
  const all = useLive('GET /stacks/{name}/releases', { params: { name: stack }, on: ['service'], everyMs: 3_000 })
  const running = all.data?.find(isInProgress)
  const { data: current } = useLive(running && 'GET /stacks/{name}/releases/{number}', {
    params: toParams(running),
    everyMs: PROGRESS_MS,
  })
  if (current === undefined || all.data === undefined) return all
  return { ...all, data: all.data.map((each) => (each === running ? current : each)) }
}

export const useContent = (release: Release | undefined): Live<ReleaseContent> =>
  useLive(release && 'GET /stacks/{name}/releases/{number}/content', { params: toParams(release), everyMs: HOUR_MS })

interface BuildLog {
  readonly text: string
  readonly bytes: number
}

/** Loads only the new part of the log, as long as a build runs. */
export function useBuildLog(release: Release): Live<BuildLog> {
  const builds = release.Steps.filter(({ Kind, State }) => Kind === 'build' && State !== 'pending')
  const isGrowing = builds.some(({ State }) => State === 'running')
  const params = toParams(release)
  return useLoader<BuildLog>(
    builds.length === 0 ? undefined : `build log ${params.name} ${params.number} ${release.CreatedAt} ${isGrowing}`,
    async (signal, { text, bytes } = { text: '', bytes: 0 }) => {
      const response = await api.download('GET /stacks/{name}/releases/{number}/log', {
        params,
        query: { offset: bytes },
        signal,
      })
      const more = await response.arrayBuffer()
      return { text: (text + new TextDecoder().decode(more)).slice(-LOG_CHARACTERS), bytes: bytes + more.byteLength }
    },
    { everyMs: isGrowing ? PROGRESS_MS : HOUR_MS },
  )
}
