/** From this share of the total on, a resource counts as nearly full. */
const NEARLY_FULL = 0.9

interface MeterProps {
  readonly label: string
  /** Undefined if it is not known. */
  readonly used: number | undefined
  readonly reserved?: number
  readonly total: number
  /** Formats an amount with its unit. */
  readonly format: (amount: number) => string
}

/** Shows how much of a resource is used (solid) and reserved (hatched). */
export function Meter({ label, used, reserved = 0, total, format }: MeterProps) {
  const toWidth = (amount: number) => ({ width: `${total > 0 ? Math.min(100, (100 * amount) / total) : 0}%` })
  const parts = [used !== undefined && `${format(used)} used`, reserved > 0 && `${format(reserved)} reserved`]
  return (
    <div class={`meter ${(used ?? 0) > NEARLY_FULL * total ? 'tone-warning' : ''}`}>
      <p>
        <span>
          {label} <span class="muted number">{format(total)}</span>
        </span>
        <span class="muted number">{parts.filter(Boolean).join(' · ')}</span>
      </p>
      <div class="meter-bar">
        <span class="meter-reserved" style={toWidth(reserved)} />
        <span class="meter-used" style={toWidth(used ?? 0)} />
      </div>
    </div>
  )
}
