/** What the commands that restore a cluster say at their end, and `essaim status` repeats. */
export const AUTOMATION_PAUSED = {
  message: 'Git, image updates and schedules wait, because this cluster was restored',
  advice: 'If a commit or an image has caused the loss, revert it first. Then run "essaim backup resume"',
} as const

export const AUTOMATION_PAUSED_TEXT = `${AUTOMATION_PAUSED.message}. ${AUTOMATION_PAUSED.advice}.`
