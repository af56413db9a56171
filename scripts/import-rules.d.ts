/** The types of the tables in import-rules.js. ESLint loads that file, so it is JavaScript. */
export const CORE: readonly string[]
export const FEATURES: Readonly<Record<string, readonly string[]>>
export const FEATURE_IMPORTS: Readonly<Record<string, readonly string[]>>
export function findPart(file: string): string | undefined
