/**
 * Calls `work` for one item after the other, and continues after a failure. So one bad item cannot block the others.
 *
 * @throws the first error, after the last item
 */
export async function attemptEach<T>(items: Iterable<T>, work: (item: T) => Promise<void>): Promise<void> {
  const errors: unknown[] = []
  for (const item of items) {
    try {
      await work(item)
    } catch (error) {
      errors.push(error)
    }
  }
  if (errors.length > 0) throw errors[0]
}
