import { readFileSync } from 'node:fs'
import { filesUnder } from '../../tidy/source.ts'
import { RARE_PROBES } from './rare-probes.ts'

const PROBE = /\bprobe\('([^']+)'\)/g
const RAREST = 5

/** Returns the name of every code probe in `folder`, including duplicates. */
export function listProbes(folder = 'src'): string[] {
  return filesUnder(folder)
    .filter((path) => path.endsWith('.ts'))
    .flatMap((path) => [...readFileSync(path, 'utf8').matchAll(PROBE)].map(([, name = '']) => name))
}

/** Counts the seeds that reached each code probe. */
export class ProbeCoverage {
  readonly #seeds = new Map<string, number>()
  readonly #rare: ReadonlySet<string>

  /**
   * The seeds need not reach the probes in `rare`. The Redis workload has its own seeds, in
   * test/simulation/redis.
   */
  constructor(
    probes: readonly string[] = listProbes().filter((name) => !name.startsWith('redis')),
    rare: readonly string[] = RARE_PROBES
  ) {
    for (const name of probes) this.#seeds.set(name, 0)
    this.#rare = new Set(rare)
  }

  /** Adds the probes that one seed reached. */
  add(probes: readonly string[]): void {
    for (const name of probes) this.#seeds.set(name, (this.#seeds.get(name) ?? 0) + 1)
  }

  /** The probes that the seeds must reach, and have not. */
  get missed(): string[] {
    return [...this.#seeds.keys()].filter((name) => !this.#seeds.get(name) && !this.#rare.has(name))
  }

  /** The probes that are listed as rare, but do not exist. */
  get unknown(): string[] {
    return [...this.#rare].filter((name) => !this.#seeds.has(name))
  }

  /** Returns lines with the total, and with all probes or the rarest that the seeds must reach. */
  report(showsAll = false): string[] {
    const all = [...this.#seeds].sort((a, b) => a[1] - b[1])
    const reached = all.filter(([, seeds]) => seeds > 0)
    const required = all.filter(([name]) => !this.#rare.has(name))
    const shown = showsAll ? all : required.slice(0, this.missed.length + RAREST)
    const lineOf = ([name, seeds]: readonly [string, number]): string =>
      `  by ${seeds} seeds${this.#rare.has(name) ? ', listed as rare' : ''}: ${name}`
    return [
      `${reached.length} of ${all.length} code probes reached`,
      ...shown.map(lineOf),
      ...this.unknown.map((name) => `  listed as rare, but does not exist: ${name}`)
    ]
  }
}
