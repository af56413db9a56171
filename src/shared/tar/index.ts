/**
 * Parses, writes and rewrites tar archives. An archive from outside is hostile, so `rewriter.ts` writes all its headers
 * again before another program unpacks it.
 */
export {}
