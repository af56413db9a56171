/**
 * Lets the garbage collector free a finished run. A run is abandoned, not stopped, and Node keeps each signal of
 * `AbortSignal.any` for as long as it has a listener. Through these signals, every seed kept 2 MB.
 */
export function useCollectableSignals(): void {
  AbortSignal.any = (sources) => {
    const combined = new AbortController()
    for (const source of sources) {
      if (source.aborted) combined.abort(source.reason)
      else source.addEventListener('abort', () => combined.abort(source.reason), { once: true })
    }
    return combined.signal
  }
}
