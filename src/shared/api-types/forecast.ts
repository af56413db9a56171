/** Answers to "what would happen if": what clients may load. The schemas are in `routes/`. */

export type * from './routes/forecast.ts'
