/** Formats the parts that `history` and `service history` share. */
import type { FieldChange } from '../../shared/api-types/history.ts'

export function formatChange({ Field, Action, Old, New }: FieldChange): string {
  if (Old === undefined && New === undefined) return `${Field} ${Action}`
  return `${Field}: ${Old ?? 'none'} → ${New ?? 'none'}`
}

/** Formats a time of the API in this machine's time zone: `2026-01-02 13:23:37`. */
export function formatLocalTime(time: string): string {
  const date = new Date(time)
  return new Date(date.getTime() - date.getTimezoneOffset() * 60_000).toISOString().slice(0, 19).replace('T', ' ')
}
