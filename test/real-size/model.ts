/** The state of an item that does not exist. */
export const ABSENT = ''

/** The state of each existing item, by name. */
export type States = ReadonlyMap<string, string>

/** The cluster has contradicted the model, or one of its nodes has failed. */
export class Anomaly extends Error {
  override readonly name = 'Anomaly'
}

/** A state of an item, and the logical times between which a read may return it. */
interface Version {
  readonly state: string
  /** When its write was sent. */
  readonly from: number
  /** When the next write was acknowledged. */
  until: number
  /** All items of its write, which is atomic. */
  readonly batch: readonly string[]
}

type Interval = Pick<Version, 'from' | 'until'>

const PROBLEMS_SHOWN = 5

/**
 * The history of every item: a key, a Redis collection, a row or a file. An item has one writer,
 * which waits for the outcome of each write, so the order of its states is known exactly. A state
 * is a short text that determines the content (content.ts).
 */
export class Model {
  readonly #histories = new Map<string, Version[]>()
  #time = 0
  /** The number of states that were compared with the model. */
  checks = 0

  /** Advances the logical clock. */
  now(): number {
    return ++this.#time
  }

  get names(): Iterable<string> {
    return this.#histories.keys()
  }

  /** The state after the last write that was sent. */
  current(name: string): string {
    return this.#histories.get(name)?.at(-1)?.state ?? ABSENT
  }

  /** The states of the writes to `name` that were sent after `time`, in order. */
  writesSince(name: string, time: number): string[] {
    const history = this.#histories.get(name) ?? []
    return history.filter(({ from }) => from > time).map(({ state }) => state)
  }

  /** `send` must resolve only when the write is known to be applied. */
  async write<T>(changes: States, send: () => Promise<T>): Promise<T> {
    const from = this.now()
    const changed = [...changes].filter(([name, state]) => state !== this.current(name))
    const batch = changed.map(([name]) => name)
    const replaced = changed.map(([name, state]) => {
      const history = this.#historyOf(name)
      this.#histories.set(name, history)
      history.push({ state, from, until: Number.POSITIVE_INFINITY, batch })
      return history.at(-2) as Version
    })
    const result = await send()
    const until = this.now()
    for (const version of replaced) version.until = until
    return result
  }

  /** Checks a read of one item by its writer. */
  checkItem(reader: string, name: string, state: string): void {
    this.checks++
    if (state === this.current(name)) return
    throw anomaly(reader, [describe(name, state, [this.current(name)])])
  }

  /**
   * Checks a read that began at `from`, has just ended, and covers the items that `isCovered`
   * selects. Each item may be from a different moment of the read.
   */
  checkRead(reader: string, seen: States, from: number, isCovered: (name: string) => boolean) {
    const during = { from, until: this.now() }
    const names = new Set([...seen.keys(), ...[...this.names].filter(isCovered)])
    const problems: string[] = []
    for (const name of names) {
      const state = seen.get(name) ?? ABSENT
      const allowed = isCovered(name) ? this.#versionsDuring(name, during).map(stateOf) : [ABSENT]
      if (!allowed.includes(state)) problems.push(describe(name, state, allowed))
    }
    this.checks += names.size
    if (problems.length > 0) throw anomaly(reader, problems)
  }

  /**
   * Checks that `seen` is the state of all items at one moment of `during`, with no part of an
   * atomic write missing.
   */
  checkSnapshot(reader: string, seen: States, during: Interval): void {
    const candidates = this.#findVersions(reader, seen, during)
    const sentAt = new Map<string, number>()
    for (const [only, ...others] of candidates.values()) {
      if (only === undefined || others.length > 0) continue
      for (const name of only.batch) sentAt.set(name, Math.max(only.from, sentAt.get(name) ?? 0))
    }
    let moments: Interval[] = [during]
    for (const [name, versions] of candidates) {
      const whole = versions.filter(({ from }) => from >= (sentAt.get(name) ?? 0))
      if (whole.length === 0) throw anomaly(reader, [`${name} lacks its part of an atomic write`])
      moments = moments.flatMap((moment) => whole.flatMap((version) => overlap(moment, version)))
      if (moments.length > 0) continue
      throw anomaly(reader, [`the state of ${name} never coexisted with those of the others`])
    }
  }

  /** Forgets all history and continues from `states`. */
  reset(states: States): void {
    this.#histories.clear()
    for (const [name, state] of states) this.#histories.set(name, [initial(state)])
  }

  #findVersions(reader: string, seen: States, during: Interval): Map<string, Version[]> {
    const found = new Map<string, Version[]>()
    const problems: string[] = []
    for (const name of new Set([...seen.keys(), ...this.names])) {
      const state = seen.get(name) ?? ABSENT
      const allowed = this.#versionsDuring(name, during)
      const matching = allowed.filter((version) => version.state === state)
      if (matching.length === 0) problems.push(describe(name, state, allowed.map(stateOf)))
      found.set(name, matching)
    }
    this.checks += found.size
    if (problems.length > 0) throw anomaly(reader, problems)
    return found
  }

  #versionsDuring(name: string, during: Interval): Version[] {
    return this.#historyOf(name).filter((version) => overlap(version, during).length > 0)
  }

  #historyOf(name: string): Version[] {
    return this.#histories.get(name) ?? [initial(ABSENT)]
  }
}

const stateOf = ({ state }: Version): string => state

function initial(state: string): Version {
  return { state, from: 0, until: Number.POSITIVE_INFINITY, batch: [] }
}

/** Returns the common part of two intervals, or nothing. */
function overlap(a: Interval, b: Interval): Interval[] {
  const [from, until] = [Math.max(a.from, b.from), Math.min(a.until, b.until)]
  return from <= until ? [{ from, until }] : []
}

export function describe(name: string, state: string, allowed: readonly string[]): string {
  const show = (one: string): string => (one === ABSENT ? 'absent' : `at version ${one}`)
  return `${name} is ${show(state)}, but must be ${allowed.map(show).join(' or ')}`
}

export function anomaly(subject: string, problems: readonly string[]): Anomaly {
  const more = problems.length - PROBLEMS_SHOWN
  const lines = [...problems.slice(0, PROBLEMS_SHOWN), ...(more > 0 ? [`and ${more} more`] : [])]
  return new Anomaly(`${subject}: ${lines.join('\n  ')}`)
}
