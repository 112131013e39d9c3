import { appendFileSync, readFileSync } from 'node:fs'
import { bothSpreads, type Spread } from './spread.ts'

/** Statistics of one test. `npm test` prints their totals. */
export interface Facts {
  /** Simulated time in milliseconds. */
  readonly simulatedMs?: number
  readonly seeds?: number
  /** Number of injected faults. */
  readonly faults?: number
  /** Number of client operations whose results were checked. */
  readonly operations?: number
  /** The cluster configurations that the seeds generated. */
  readonly clusters?: Spread
  /** The tests that could not run on this machine, each with the reason. */
  readonly omitted?: readonly string[]
}

export const FACTS_FILE = 'TEST_FACTS'

/** Adds to the totals of this run. Does nothing unless test/run.ts started the test. */
export function reportFacts(facts: Facts): void {
  const file = process.env[FACTS_FILE]
  if (file !== undefined) appendFileSync(file, `${JSON.stringify(facts)}\n`)
}

/** Reports tests that cannot run on this machine. `npm test` repeats this in its summary. */
export function reportOmitted(what: string): void {
  console.warn(`left out ${what}`)
  reportFacts({ omitted: [what] })
}

export function sumFacts(file: string): Required<Facts> {
  const sum = { simulatedMs: 0, seeds: 0, faults: 0, operations: 0, clusters: {} as Spread }
  const omitted = new Set<string>()
  for (const line of readFileSync(file, 'utf8').split('\n')) {
    if (line === '') continue
    const facts = JSON.parse(line) as Facts
    sum.simulatedMs += facts.simulatedMs ?? 0
    sum.seeds += facts.seeds ?? 0
    sum.faults += facts.faults ?? 0
    sum.operations += facts.operations ?? 0
    sum.clusters = bothSpreads(sum.clusters, facts.clusters ?? {})
    for (const what of facts.omitted ?? []) omitted.add(what)
  }
  return { ...sum, omitted: [...omitted] }
}
