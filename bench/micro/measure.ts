import process from 'node:process'
import { at, rounded } from '../rig/figures.ts'

/** The result table of a microbenchmark. */
export interface Section {
  readonly title: string
  /** Column names, with units. */
  readonly columns: readonly string[]
  readonly rows: readonly { readonly name: string; readonly values: readonly number[] }[]
}

/** An operation to time. */
export interface Work {
  readonly name: string
  /** `count` is a multiple of it. Default 1. */
  readonly step?: number
  /**
   * Sets up `count` iterations and returns the function to time. Its results must be passed to
   * `keep`, or the compiler may eliminate the work.
   */
  readonly prepare: (count: number) => () => void
}

/** Long enough for the clock's resolution, and short enough that most runs are undisturbed. */
const RUN_MS = 20
const RUNS_MIN = 5
/** The share of the time spent on warm-up. */
const WARM_UP = 0.3
const COLUMNS = ['CPU ns, median', 'fastest', 'p90']

/** Exported, so that the compiler cannot eliminate the work as dead code. */
export const result: { kept: unknown } = { kept: undefined }

export function keep(value: unknown): void {
  result.kept = value
}

/** An operation without set-up. */
export function repeated(name: string, once: () => unknown): Work {
  return {
    name,
    prepare: (count) => () => {
      let last: unknown
      for (let i = 0; i < count; i++) last = once()
      keep(last)
    }
  }
}

/** Times each of `works` for about `seconds`. */
export function timed(title: string, works: readonly Work[], seconds: number): Section {
  const rows = works.map((work) => ({ name: work.name, values: nanoseconds(work, seconds) }))
  return { title, columns: COLUMNS, rows }
}

/** Time per iteration: median, minimum and p90 of all runs. */
function nanoseconds(work: Work, seconds: number): number[] {
  const { prepare } = work
  const count = warmUp(work, seconds * WARM_UP)
  const end = performance.now() + seconds * (1 - WARM_UP) * 1_000
  const times: number[] = []
  while (times.length < RUNS_MIN || performance.now() < end) {
    times.push((milliseconds(prepare(count)) * 1e6) / count)
  }
  times.sort((a, b) => a - b)
  return [at(times, 0.5), times[0] ?? 0, at(times, 0.9)].map(rounded)
}

/** Returns the number of iterations that fill one run. */
function warmUp({ prepare, step = 1 }: Work, seconds: number): number {
  const end = performance.now() + seconds * 1_000
  let count = step
  while (performance.now() < end) {
    const took = milliseconds(prepare(count))
    if (took < RUN_MS)
      count = Math.ceil((count * Math.min(2, RUN_MS / Math.max(took, 1))) / step) * step
  }
  return count
}

/** Measures CPU time, so that preemption does not count. */
function milliseconds(run: () => void): number {
  const before = process.cpuUsage()
  run()
  const { user, system } = process.cpuUsage(before)
  return (user + system) / 1_000
}
