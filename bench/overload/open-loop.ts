import { setTimeout as wait } from 'node:timers/promises'

/** Resolves to `ok` or an error code. Returns undefined if it cannot take another call now. */
export type Load = () => Promise<string> | undefined

export interface Times {
  /** Calls are made, but not counted, for this long first. */
  readonly rampMs: number
  readonly measuredMs: number
}

export interface Measured {
  readonly offeredPerSecond: number
  readonly okPerSecond: number
  /** Of all calls, also those of the ramp. */
  readonly codes: Readonly<Record<string, number>>
}

const STEP_MS = 5
/** A generator that falls behind makes at most the calls of this time at once, and drops the rest. */
const BACKLOG_MS_MAX = 50

class Counter {
  readonly codes: Record<string, number> = { ok: 0 }
  offered = 0

  readonly count = (code: string): void => {
    this.codes[code] = (this.codes[code] ?? 0) + 1
  }

  async measure({ rampMs, measuredMs }: Times): Promise<Measured> {
    await wait(rampMs)
    const [startedAt, offered, ok = 0] = [performance.now(), this.offered, this.codes.ok]
    await wait(measuredMs)
    const seconds = (performance.now() - startedAt) / 1_000
    const okPerSecond = ((this.codes.ok ?? 0) - ok) / seconds
    return { offeredPerSecond: (this.offered - offered) / seconds, okPerSecond, codes: this.codes }
  }
}

export async function measurePeak(load: Load, callers: number, times: Times): Promise<number> {
  const counter = new Counter()
  let isOver = false
  const loops = Array.from({ length: callers }, async () => {
    for (let call = load(); call !== undefined; call = isOver ? undefined : load())
      counter.count(await call)
  })
  const { okPerSecond } = await counter.measure(times)
  isOver = true
  await Promise.all(loops)
  return okPerSecond
}

/** Makes calls at a fixed rate, however many are unfinished, and waits for all of them. */
export async function offer(load: Load, perSecond: number, times: Times): Promise<Measured> {
  const counter = new Counter()
  let unfinished = 0
  const onEnded = (code: string): void => {
    unfinished--
    counter.count(code)
  }
  let steppedAt = performance.now()
  const timer = setInterval(() => {
    const now = performance.now()
    const due = Math.round((Math.min(now - steppedAt, BACKLOG_MS_MAX) * perSecond) / 1_000)
    steppedAt = now
    counter.offered += due
    for (let i = 0; i < due; i++) {
      const call = load()
      if (call === undefined) break
      unfinished++
      void call.then(onEnded)
    }
  }, STEP_MS)
  const measured = await counter.measure(times)
  clearInterval(timer)
  while (unfinished > 0) await wait(STEP_MS)
  return measured
}
