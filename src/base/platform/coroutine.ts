type Start<T> = (done: (result: T) => void) => void

/**
 * Sequential code that waits for callbacks, with `yield*` in the place of `await`. It resumes
 * within the callback, so the simulator controls its order, and its exceptions reach the caller of
 * that callback. Neither holds for a promise.
 */
export type Coroutine<T = void> = Generator<Start<unknown>, T, unknown>

/** Calls `start`, and waits until that calls back. */
export function* suspend<T = void>(start: Start<T>): Coroutine<T> {
  return (yield start) as T
}

/** Once `isCancelled`, the coroutine is dropped where it waits, without its `finally` blocks. */
export function runCoroutine(coroutine: Coroutine, isCancelled = (): boolean => false): void {
  const resume = (result?: unknown): void => {
    if (isCancelled()) return
    const step = coroutine.next(result)
    if (!step.done) step.value(resume)
  }
  resume()
}
