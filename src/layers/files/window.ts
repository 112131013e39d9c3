import { throwWithCallers } from '../../client/calls/callers.ts'

/** Requests that run concurrently, and whose results are taken in order. */
export class RequestWindow<T> {
  readonly #pending: Promise<T>[] = []

  get size(): number {
    return this.#pending.length
  }

  add(request: Promise<T>): void {
    // `take` reports the rejection. Until then, it must not count as unhandled.
    request.catch(() => {})
    this.#pending.push(request)
  }

  /** The window must not be empty. */
  take(): Promise<T> {
    return (this.#pending.shift() as Promise<T>).catch(throwWithCallers)
  }

  /** Waits for the remaining requests and ignores their results and errors. */
  async settle(): Promise<void> {
    await Promise.allSettled(this.#pending.splice(0))
  }
}

/**
 * Calls `start` for each item and yields the results in order. At most `concurrency` items have
 * been started but not yet yielded.
 */
export async function* mapConcurrently<I, T>(
  items: Iterable<I> | AsyncIterable<I>,
  concurrency: number,
  start: (item: I) => Promise<T>
): AsyncGenerator<T> {
  const window = new RequestWindow<T>()
  for await (const item of items) {
    window.add(start(item))
    if (window.size === concurrency) yield await window.take()
  }
  while (window.size > 0) yield await window.take()
}
