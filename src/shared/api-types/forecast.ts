/** Forecasts ("what would happen if"): the types that clients may load. The schemas are in `routes/`. */

export type * from './routes/forecast.ts'
