/** The notice that commands print after restoring a cluster. `essaim status` repeats it. */
export const AUTOMATION_PAUSED = {
  message: 'Git, image updates and schedules wait, because this cluster was restored',
  advice: 'If a commit or an image has caused the loss, revert it first. Then run "essaim backup resume"',
} as const

export const AUTOMATION_PAUSED_TEXT = `${AUTOMATION_PAUSED.message}. ${AUTOMATION_PAUSED.advice}.`
