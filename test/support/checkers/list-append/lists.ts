import type { Anomaly, AnomalyKind } from './anomaly.ts'
import { describeList, describeTransaction, type Transaction } from './transactions.ts'

/** One element appended by one transaction. */
export interface Append {
  readonly element: string
  /** The index of the transaction in the history. */
  readonly by: number
  /** All appends of the transaction to this key, in order. `nth` is the index of this append. */
  readonly siblings: readonly Append[]
  readonly nth: number
  /** Whether a committed transaction read the element. */
  seen: boolean
  /** Whether the append was acknowledged, is missing from a later read, and is in no read. */
  lost: boolean
}

/** The list that a transaction read at a key, without its own appends. */
export interface ExternalRead {
  readonly by: number
  readonly elements: readonly string[]
}

export interface List {
  readonly key: string
  readonly appends: Map<string, Append>
  /** The reads that returned a prefix of `order`. */
  readonly externalReads: ExternalRead[]
  readonly incompatibleReads: ExternalRead[]
  /** The longest list that was read, which gives the order of the appends. */
  order: readonly string[]
  /** The append of each element of `order`; undefined for an invalid element. */
  readonly orderedAppends: (Append | undefined)[]
}

/**
 * Infers from the reads which transactions took effect and the order of each list. Reports all
 * anomalies that are not cycles.
 */
export class Lists {
  readonly byKey = new Map<string, List>()
  readonly anomalies: Anomaly[] = []
  /** Whether each transaction was acknowledged or had one of its appends read. */
  readonly happened: boolean[]
  readonly #history: readonly Transaction[]
  readonly #counted: number[] = []

  constructor(history: readonly Transaction[]) {
    this.#history = history
    this.happened = history.map(({ outcome }) => outcome === 'ok')
    for (const [by, transaction] of history.entries()) this.#noteAppends(by, transaction)
    for (const [by, { outcome }] of history.entries()) if (outcome === 'ok') this.#counted.push(by)
    // The array grows during the loop: a read can prove that an unknown transaction committed.
    for (const by of this.#counted) this.#noteReads(by)
    for (const list of this.byKey.values()) this.#checkList(list)
  }

  #noteAppends(by: number, transaction: Transaction): void {
    if (transaction.outcome === 'ok' && !(Number(transaction.returned) >= transaction.called)) {
      throw new Error(`invalid return time: ${describeTransaction(transaction)}`)
    }
    const siblingsByKey = new Map<string, Append[]>()
    for (const step of transaction.steps) {
      if (step.type === 'read') continue
      const { key, element } = step
      const { appends } = this.#list(key)
      if (appends.has(element)) throw new Error(`${element} is appended to ${key} twice`)
      const siblings = siblingsByKey.get(key) ?? []
      siblingsByKey.set(key, siblings)
      const append = { element, by, siblings, nth: siblings.length, seen: false, lost: false }
      siblings.push(append)
      appends.set(element, append)
    }
  }

  #noteReads(by: number): void {
    const { externalReads, violations } = externalReadsOf(this.#history[by] as Transaction)
    for (const what of violations) this.#report('internal', [by], what)
    for (const [key, elements] of externalReads)
      this.#noteExternalRead(this.#list(key), { by, elements })
  }

  #noteExternalRead(list: List, externalRead: ExternalRead): void {
    const { elements } = externalRead
    const shared = sharedLength(list.order, elements)
    if (shared < elements.length && shared < list.order.length) {
      if (list.incompatibleReads.length === 0) this.#reportOrder(list, externalRead, shared)
      list.incompatibleReads.push(externalRead)
      const shown = new Set<string>()
      for (const element of elements) this.#noteElement(list, { element, externalRead, shown })
      return
    }
    list.externalReads.push(externalRead)
    if (elements.length === shared) return
    const shown = new Set(list.order)
    for (const element of elements.slice(shared)) {
      list.orderedAppends.push(this.#noteElement(list, { element, externalRead, shown }))
    }
    list.order = elements
  }

  /** Returns the append that put `element` into a list; undefined if it should not be there. */
  #noteElement(
    { key, appends }: List,
    seen: {
      readonly element: string
      readonly externalRead: ExternalRead
      readonly shown: Set<string>
    }
  ): Append | undefined {
    const { element, externalRead, shown } = seen
    const reading = `reads ${key} as ${describeList(externalRead.elements)}`
    if (shown.has(element)) {
      this.#report('duplicate', [externalRead.by], `${reading}, with ${element} twice`)
      return undefined
    }
    shown.add(element)
    const append = appends.get(element)
    if (append === undefined) {
      this.#report('phantom', [externalRead.by], `${reading}, but ${element} was never appended`)
      return undefined
    }
    const writer = this.#history[append.by] as Transaction
    if (writer.outcome === 'failed') {
      const failed = `and ${describeTransaction(writer)}, which appended ${element}, failed`
      this.#report('G1a', [externalRead.by, append.by], `${reading}, ${failed}`)
      return undefined
    }
    append.seen = true
    if (!this.happened[append.by]) {
      this.happened[append.by] = true
      this.#counted.push(append.by)
    }
    return append
  }

  #checkList(list: List): void {
    this.#checkAtomicity(list)
    const reads = [...list.externalReads, ...list.incompatibleReads].map(({ by }) => by)
    const calledAt = (by: number): number => (this.#history[by] as Transaction).called
    const last = reads.reduce<number | undefined>(
      (latest, by) => (latest !== undefined && calledAt(latest) >= calledAt(by) ? latest : by),
      undefined
    )
    if (last === undefined) return
    for (const append of list.appends.values()) {
      const { outcome, returned } = this.#history[append.by] as Transaction
      if (outcome !== 'ok' || append.seen || Number(returned) >= calledAt(last)) continue
      append.lost = true
      const reader = describeTransaction(this.#history[last] as Transaction)
      const what = `appended ${append.element} to ${list.key}, and it is missing from ${reader}`
      this.#report('lost-append', [append.by, last], what)
    }
  }

  /** Checks that the appends of one transaction become visible together and in order. */
  #checkAtomicity(list: List): void {
    /** For each index, how many appends of that element's transaction the list has up to there. */
    const parts: number[] = []
    const counts = new Map<number, number>()
    let previous: Append | undefined
    for (const append of list.orderedAppends) {
      const count = append === undefined ? 0 : (counts.get(append.by) ?? 0) + 1
      parts.push(count)
      if (append === undefined) continue
      counts.set(append.by, count)
      if (previous?.by === append.by && previous.nth > append.nth) {
        const what = `appended ${append.element} to ${list.key} before ${previous.element}, `
        const order = `and the list is ${describeList(list.order)}`
        this.#report('incompatible-order', [append.by], what + order)
      }
      previous = append
    }
    const reportedEnds = new Set<number>()
    for (const { by, elements } of list.externalReads) {
      const end = elements.length - 1
      const append = list.orderedAppends[end]
      if (append === undefined || parts[end] === append.siblings.length) continue
      if (reportedEnds.has(end)) continue
      reportedEnds.add(end)
      const writer = describeTransaction(this.#history[append.by] as Transaction)
      const all = describeList(append.siblings.map(({ element }) => element))
      const what = `reads ${list.key} as ${describeList(elements)}, a part of ${all} of ${writer}`
      this.#report('G1b', [by, append.by], what)
    }
  }

  #reportOrder(list: List, { by, elements }: ExternalRead, shared: number): void {
    const other = list.externalReads.find(
      (externalRead) => externalRead.elements.length > shared
    ) as ExternalRead
    const reader = describeTransaction(this.#history[other.by] as Transaction)
    const lists = `${describeList(elements)}, and ${reader} as ${describeList(other.elements)}`
    this.#report('incompatible-order', [by, other.by], `reads ${list.key} as ${lists}`)
  }

  /** The first transaction in `indexes` is the subject of the message. */
  #report(kind: AnomalyKind, indexes: readonly number[], what: string): void {
    const transactions = indexes.map((by) => this.#history[by] as Transaction)
    const first = describeTransaction(transactions[0] as Transaction)
    this.anomalies.push({ kind, transactions, message: `${kind}: ${first} ${what}` })
  }

  #list(key: string): List {
    const known = this.byKey.get(key)
    if (known !== undefined) return known
    const list = {
      key,
      appends: new Map(),
      externalReads: [],
      incompatibleReads: [],
      order: [],
      orderedAppends: []
    }
    this.byKey.set(key, list)
    return list
  }
}

/** Returns a transaction's external read of each key, and its internal inconsistencies. */
function externalReadsOf({ steps }: Transaction): {
  readonly externalReads: ReadonlyMap<string, readonly string[]>
  readonly violations: readonly string[]
} {
  const externalReads = new Map<string, readonly string[]>()
  const own = new Map<string, string[]>()
  const violations: string[] = []
  for (const step of steps) {
    const { key } = step
    const mine = own.get(key) ?? []
    if (step.type === 'append') {
      mine.push(step.element)
      own.set(key, mine)
      continue
    }
    const externalRead = withoutEnd(step.elements, mine)
    const known = externalReads.get(key)
    const reading = `reads ${key} as ${describeList(step.elements)}`
    if (externalRead === undefined)
      violations.push(`${reading} after it appended ${describeList(mine)}`)
    else if (known === undefined) externalReads.set(key, externalRead)
    else if (sharedLength(known, externalRead) < Math.max(known.length, externalRead.length)) {
      violations.push(`${reading}, and found ${describeList(known)} before`)
    }
  }
  for (const [key, mine] of own) {
    const early = mine.find((element) => externalReads.get(key)?.includes(element))
    if (early === undefined) continue
    violations.push(`finds ${early} in ${key} before it appends it`)
    externalReads.delete(key)
  }
  return { externalReads, violations }
}

/** Removes the suffix `end`. Returns undefined if `elements` does not have that suffix. */
function withoutEnd(
  elements: readonly string[],
  end: readonly string[]
): readonly string[] | undefined {
  if (end.length === 0) return elements
  const from = elements.length - end.length
  if (from < 0 || end.some((element, i) => elements[from + i] !== element)) return undefined
  return elements.slice(0, from)
}

/** Returns the length of the common prefix. */
function sharedLength(a: readonly string[], b: readonly string[]): number {
  const end = Math.min(a.length, b.length)
  let at = 0
  while (at < end && a[at] === b[at]) at++
  return at
}
