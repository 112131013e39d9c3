import type { Cancel, Timers } from './clock.ts'

/** Begins a wait, and may return how to stop it. Only the first call of `done` counts. */
type Start<T> = ((done: Resume<T>) => Cancel) | ((done: Resume<T>) => void)
type Resume<T> = (result: T) => void

/**
 * Sequential code that waits for callbacks, with `yield*` in the place of `await`. It resumes
 * within the callback, so the simulator controls its order, and its exceptions reach the caller of
 * that callback. Neither holds for a promise.
 *
 * On a hot path, do not declare a generator inside a function: V8 gives each such closure its own
 * prototype and hidden class.
 */
export type Coroutine<T = void> = Generator<Start<unknown>, T, unknown>

const ignore = (): void => {}
const never = (): boolean => false

/** Calls `start`, and waits until that calls back. */
export function* suspend<T = void>(start: Start<T>): Coroutine<T> {
  return (yield start) as T
}

export function sleep(timers: Pick<Timers, 'after'>, ms: number): Coroutine {
  return suspend((done) => timers.after(ms, done))
}

/**
 * One run of a coroutine. If a wait ends before its `start` returns, the coroutine resumes after
 * that return, so any number of such waits needs no stack. The methods may be called at any time,
 * also by code that the coroutine itself has called.
 */
export class Task<T = void> {
  readonly #coroutine: Coroutine<unknown>
  readonly #done: (result: T) => void
  readonly #isDropped: () => boolean
  #stopWait: ReturnType<Start<unknown>> = undefined
  #isRunning = false
  #isInterrupted = false
  #isOver = false

  /** `done` gets the coroutine's result. See `runCoroutine` for `isDropped`. */
  constructor(coroutine: Coroutine<T>, done: (result: T) => void = ignore, isDropped = never) {
    this.#coroutine = coroutine
    this.#done = done
    this.#isDropped = isDropped
  }

  start(): void {
    this.#resume(undefined)
  }

  /**
   * Stops the current wait and every later one, but lets the coroutine go on. So each of them must
   * call back when it is stopped, as a call of the router does, or offer no way to stop it.
   */
  interrupt(): void {
    this.#isInterrupted = true
    const stop = this.#stopWait
    this.#stopWait = undefined
    stop?.()
  }

  /** Stops the wait, and runs the `finally` blocks, which must not wait. `done` is not called. */
  cancel(): void {
    if (this.#isOver) return
    this.#isOver = true
    if (!this.#isRunning) this.#unwind()
  }

  /** Like `cancel`, but passes `result` to `done`, unless the task is over already. */
  end(result: T): void {
    if (this.#isOver) return
    this.cancel()
    this.#done(result)
  }

  #resume(first: unknown): void {
    let result = first
    this.#stopWait = undefined
    while (!this.#isOver && !this.#isDropped()) {
      let isWaiting = true
      this.#isRunning = true
      try {
        const step = this.#coroutine.next(result)
        if (this.#isOver) break
        if (step.done) {
          this.#isOver = true
          return this.#done(step.value as T)
        }
        this.#stopWait = step.value((value) => {
          if (!isWaiting || this.#isOver) return
          isWaiting = false
          if (this.#isRunning) result = value
          else this.#resume(value)
        })
        if (isWaiting && this.#isInterrupted) this.interrupt()
      } finally {
        this.#isRunning = false
      }
      if (this.#isOver) break
      if (isWaiting) return
      this.#stopWait = undefined
    }
    if (this.#isOver) this.#unwind()
  }

  #unwind(): void {
    this.interrupt()
    this.#coroutine.return(undefined)
  }
}

/** Starts a task. `done` may be called synchronously, and is not called after cancellation. */
export function spawn<T>(coroutine: Coroutine<T>, done?: (result: T) => void): Cancel {
  const task = new Task(coroutine, done)
  task.start()
  return () => task.cancel()
}

/** Like `spawn`, but the returned function interrupts the task, so `done` is called in any case. */
export function runInterruptible<T>(coroutine: Coroutine<T>, done: (result: T) => void): Cancel {
  const task = new Task(coroutine, done)
  task.start()
  return () => task.interrupt()
}

/** Once `isDropped`, the coroutine is dropped where it waits, without its `finally` blocks. */
export function runCoroutine(coroutine: Coroutine, isDropped?: () => boolean): void {
  new Task(coroutine, ignore, isDropped).start()
}

/**
 * Runs a coroutine for each item, in order and at most `runningMax` at a time, and passes each
 * result to `judge`. Its first verdict is returned, and the other coroutines are cancelled, as in
 * Go's errgroup. Items may be appended meanwhile.
 */
export function* inParallel<Item, Result, Verdict>(
  items: readonly Item[],
  runningMax: number,
  run: (item: Item) => Coroutine<Result>,
  judge: (result: Result, index: number) => Verdict | undefined
): Coroutine<Verdict | undefined> {
  const running = new Set<Task<Result>>()
  let verdict: Verdict | undefined
  let wake = ignore
  const awaitOne: Start<void> = (done) => {
    wake = done
  }
  try {
    for (let next = 0; verdict === undefined && (next < items.length || running.size > 0);) {
      if (next === items.length || running.size >= runningMax) yield awaitOne
      else {
        const index = next++
        const task = new Task(run(items[index] as Item), (result) => {
          running.delete(task)
          verdict ??= judge(result, index)
          wake()
        })
        running.add(task)
        task.start()
      }
    }
    return verdict
  } finally {
    for (const task of running) task.cancel()
  }
}

/** Cancels `coroutine` after `ms`, and then returns undefined. */
export function* within<T>(
  timers: Pick<Timers, 'after'>,
  ms: number,
  coroutine: Coroutine<T>
): Coroutine<T | undefined> {
  let stopTimer = ignore
  let cancel = ignore
  try {
    return yield* suspend<T | undefined>((done) => {
      stopTimer = timers.after(ms, () => done(undefined))
      cancel = spawn(coroutine, done)
    })
  } finally {
    stopTimer()
    cancel()
  }
}
