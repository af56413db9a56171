/** The placement strategies. `src/manager/scheduler/strategies.ts` implements them. */
export const STRATEGY_NAMES = ['binpack', 'spread', 'pack'] as const
export type StrategyName = (typeof STRATEGY_NAMES)[number]

export const isStrategyName = (name: string): name is StrategyName => STRATEGY_NAMES.some((each) => each === name)
