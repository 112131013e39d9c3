import { readFileSync } from 'node:fs'
import { filesUnder } from '../../tidy/source.ts'

const PROBE = /\bprobe\('([^']+)'\)/g

/** Returns the name of every code probe in `folder`, including duplicates. */
export function listProbes(folder = 'src'): string[] {
  return filesUnder(folder)
    .filter((path) => path.endsWith('.ts'))
    .flatMap((path) => [...readFileSync(path, 'utf8').matchAll(PROBE)].map(([, name = '']) => name))
}

/** Counts the seeds that reached each code probe. */
export class ProbeCoverage {
  readonly #seeds = new Map<string, number>()

  /** The Redis workload has its own seeds, in test/simulation/redis. */
  constructor(
    probes: readonly string[] = listProbes().filter((name) => !name.startsWith('redis'))
  ) {
    for (const name of probes) this.#seeds.set(name, 0)
  }

  /** Adds the probes that one seed reached. */
  add(probes: readonly string[]): void {
    for (const name of probes) this.#seeds.set(name, (this.#seeds.get(name) ?? 0) + 1)
  }

  get unreached(): string[] {
    return [...this.#seeds].flatMap(([name, seeds]) => (seeds === 0 ? [name] : []))
  }

  /** Returns lines with the total, the unreached probes and the rarest ones. */
  report(): string[] {
    const { unreached } = this
    const rare = [...this.#seeds].filter(([, seeds]) => seeds > 0).sort((a, b) => a[1] - b[1])
    return [
      `${this.#seeds.size - unreached.length} of ${this.#seeds.size} code probes reached`,
      ...unreached.map((name) => `  never: ${name}`),
      ...rare.slice(0, RAREST).map(([name, seeds]) => `  by ${seeds} seeds: ${name}`)
    ]
  }
}

const RAREST = 5
