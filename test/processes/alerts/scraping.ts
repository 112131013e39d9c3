import { expect } from 'vitest'
import { Incident } from '../../support/alerts/incident.ts'
import { MINUTE_MS } from '../../support/alerts/promtool.ts'
import { Recording } from '../../support/alerts/recording.ts'

// Real nodes cannot skip time. So each state is scraped once, and that scrape is repeated for as
// long as the state is said to last.

export const ONE_NODE = ['--bootstrap', '--partitions', '1']

export async function scrape(url: string): Promise<string> {
  const response = await fetch(`${url}/metrics`)
  expect(response.status).toBe(200)
  return await response.text()
}

/** The recording of one real node. */
export class Timeline {
  readonly #recording: Recording

  /** `startDate` is the date for which the first scrape stands, in Unix ms. */
  constructor(text: string, startDate = Date.now()) {
    this.#recording = new Recording(startDate)
    this.#recording.add({ node: text })
  }

  /** The time since the first scrape. */
  get nowMs(): number {
    return this.#recording.nowMs
  }

  /** Repeats the latest scrape. Cause the fault then. */
  healthyFor(minutes: number): Incident {
    this.#recording.repeat(minutes * MINUTE_MS)
    return new Incident(this.#recording)
  }

  /** Adds the next scrape, and repeats it for `minutes`. */
  add(text: string, minutes = 0): void {
    this.#recording.add({ node: text })
    this.#recording.repeat(minutes * MINUTE_MS)
  }
}
