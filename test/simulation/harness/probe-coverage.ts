import { readFileSync } from 'node:fs'
import { filesUnder } from '../../tidy/source.ts'

const PROBE = /\bprobe\('([^']+)'\)/g

/** Every mark in `src`, in the order of files, as often as it stands there. */
export function listProbes(folder = 'src'): string[] {
  return filesUnder(folder)
    .filter((path) => path.endsWith('.ts'))
    .flatMap((path) => [...readFileSync(path, 'utf8').matchAll(PROBE)].map(([, name = '']) => name))
}

/** How many seeds came by each mark. */
export class ProbeCoverage {
  readonly #seeds = new Map<string, number>()

  constructor(probes: readonly string[] = listProbes()) {
    for (const name of probes) this.#seeds.set(name, 0)
  }

  /** What one seed came by. */
  add(probes: readonly string[]): void {
    for (const name of probes) this.#seeds.set(name, (this.#seeds.get(name) ?? 0) + 1)
  }

  get unreached(): string[] {
    return [...this.#seeds].flatMap(([name, seeds]) => (seeds === 0 ? [name] : []))
  }

  /** In lines: how many were reached, which were not, and which hardly were. */
  report(): string[] {
    const { unreached } = this
    const rare = [...this.#seeds].filter(([, seeds]) => seeds > 0).sort((a, b) => a[1] - b[1])
    return [
      `${this.#seeds.size - unreached.length} of ${this.#seeds.size} marks of rare paths reached`,
      ...unreached.map((name) => `  never: ${name}`),
      ...rare.slice(0, RAREST).map(([name, seeds]) => `  by ${seeds} seeds: ${name}`)
    ]
  }
}

const RAREST = 5
