import { formatBytes } from '../../../src/shared/base/units.ts'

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

/** Shows how much of a resource is used (thick bar) and reserved (thin bar). */
export function Meter({ label, used, reserved = 0, total, format }: MeterProps) {
  const toShare = (amount: number): number => (total > 0 ? amount / total : 0)
  const toWidth = (amount: number) => ({ width: `${Math.min(100, 100 * toShare(amount))}%` })
  const toPercent = (amount: number): string => `${Math.round(100 * toShare(amount))}%`
  // Busy CPUs are no trouble.
  const isNearlyFull = format === formatBytes && toShare(used ?? 0) > NEARLY_FULL
  const amounts = `${used === undefined ? 'Unknown' : format(used)} used, ${format(reserved)} reserved`
  return (
    <div class={`meter ${isNearlyFull ? 'full' : ''}`} title={amounts}>
      <p>
        <span>
          <span class="meter-label">{label} </span>
          {used !== undefined && <strong>{toPercent(used)} </strong>}
          <span class="meter-total muted">
            {used !== undefined && 'of '}
            {format(total)}
          </span>
        </span>
        {reserved > 0 && <span class="muted">{toPercent(reserved)} reserved</span>}
      </p>
      <div class="meter-bar">
        <div class="meter-used" style={toWidth(used ?? 0)} />
      </div>
      <div class="meter-reserved" style={toWidth(reserved)} />
    </div>
  )
}
