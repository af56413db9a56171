/** Opens the destination of a log. */
import type { Clock } from '../../../shared/base/clock.ts'
import type { LogTargetPlan } from '../driver.ts'
import type { LogOrigin, LogTarget } from './contract.ts'
import { openFluentd } from './fluentd.ts'
import { openGelf } from './gelf.ts'
import { JournaldTarget } from './journald.ts'
import { SyslogTarget } from './syslog.ts'

export type { LogOrigin, LogTarget } from './contract.ts'

/** @throws an error when the destination is unreachable */
export async function openLogTarget(plan: LogTargetPlan, origin: LogOrigin, clock: Clock): Promise<LogTarget> {
  switch (plan.kind) {
    case 'journald':
      return new JournaldTarget(origin, clock)
    case 'syslog':
      return SyslogTarget.open(plan, origin, clock)
    case 'gelf':
      return openGelf(plan, origin, clock)
    case 'fluentd':
      return openFluentd(plan, origin, clock)
  }
}
