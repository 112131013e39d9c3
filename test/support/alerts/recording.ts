import { parseMetrics } from '../http/metrics-parser.ts'
import { evaluate, type Onset, RULES, SCRAPE_MS } from './promtool.ts'

/** The text of /metrics by instance, or undefined if the target did not answer. */
export type Targets = Readonly<Record<string, string | undefined>>

type Samples = ReadonlyMap<string, number>

/** Other series cannot affect a rule, and would only slow promtool down. */
const WORDS_OF_RULES = new Set(RULES.match(/\w+/g))

/** What Prometheus would store of a cluster: one scrape of all targets every 15 s. */
export class Recording {
  readonly #startDate: number
  readonly #scrapes: Samples[] = []

  /** `startDate` is the date of the first scrape, in Unix ms. */
  constructor(startDate: number) {
    this.#startDate = startDate
  }

  /** The time of the latest scrape, since the first. */
  get nowMs(): number {
    return (this.#scrapes.length - 1) * SCRAPE_MS
  }

  /** When `rules` would have raised their alerts. */
  onsetsOf(rules: string): readonly Onset[] {
    const names = new Set([...new Set(this.#scrapes)].flatMap((samples) => [...samples.keys()]))
    const used = [...names].filter((name) => rules.includes(name.slice(0, name.indexOf('{'))))
    const series = new Map(used.map((name) => [name, this.#scrapes.map((one) => one.get(name))]))
    return evaluate(rules, series, this.nowMs)
  }

  add(targets: Targets): void {
    const all = Object.entries(targets).flatMap(([name, text]) => this.#samplesOf(name, text))
    this.#scrapes.push(new Map(all))
  }

  /** Repeats the latest scrape for `ms`. */
  repeat(ms: number): void {
    const last = this.#scrapes.at(-1) as Samples
    for (let passed = 0; passed < ms; passed += SCRAPE_MS) this.#scrapes.push(last)
  }

  #samplesOf(instance: string, text: string | undefined): (readonly [string, number])[] {
    const up = { name: 'up', labels: {}, value: Number(text !== undefined) }
    const families = text === undefined ? [] : [...parseMetrics(text).values()]
    return [up, ...families.flatMap(({ samples }) => samples)]
      .filter(({ name }) => WORDS_OF_RULES.has(name))
      .map(({ name, labels, value }) => {
        const pairs = Object.entries({ ...labels, job: 'keymesh', instance })
        const series = `${name}{${pairs.map(([label, is]) => `${label}=${JSON.stringify(is)}`)}}`
        // The clock of promtool starts at 0, so all dates move with it.
        const isDate = name.endsWith('_timestamp_seconds')
        return [series, isDate ? value - this.#startDate / 1_000 : value]
      })
  }
}
