/** The text with which `essaim status` and the dashboard mention newer images. */
import type { NewerImages } from './routes/status.ts'

/** Returns one line with the stack's outdated images, and the command that updates them. */
export function describeNewerImages({ Stack, Images, BaseImages, FollowsGit }: NewerImages): string {
  const names = [...Images, ...BaseImages.map((name) => `${name} (base image)`)]
  const command = FollowsGit ? 'essaim stack update --redeploy' : 'essaim stack deploy'
  return `Newer images for ${Stack}: ${names.join(', ')}. Update with "${command} --pull ${Stack}".`
}
