import type { PessimisticLock } from '../../../base/protocol/commit/pessimistic-lock.ts'
import type { Work } from '../../../base/protocol/commit/transaction.ts'
import type { KeySpan } from '../../../base/protocol/reads/scan.ts'
import { keyText } from '../../state/rows/row-keys.ts'

/** The keys and ranges that a pessimistic lock or a command uses, as `keyText`. */
export class Footprint {
  readonly read: ReadonlySet<string>
  readonly written: ReadonlySet<string>
  readonly spans: readonly (readonly [start: string, end: string | undefined])[]

  constructor({ shared, exclusive, spans }: PessimisticLock) {
    this.read = new Set(shared.map(keyText))
    this.written = new Set(exclusive.map(keyText))
    this.spans = spans.map(({ start, end }) => [keyText(start), end && keyText(end)])
  }

  /** Whether one of the two writes what the other uses. */
  conflictsWith(other: Footprint): boolean {
    return this.#isWrittenBy(other) || other.#isWrittenBy(this)
  }

  *keys(): Iterable<string> {
    yield* this.read
    yield* this.written
  }

  uses(key: string): boolean {
    return this.read.has(key) || this.written.has(key) || this.#isInSpan(key)
  }

  #isInSpan(key: string): boolean {
    return this.spans.some(([start, end]) => key >= start && (end === undefined || key < end))
  }

  #isWrittenBy({ written }: Footprint): boolean {
    if (!written.isDisjointFrom(this.read) || !written.isDisjointFrom(this.written)) return true
    return this.spans.length > 0 && [...written].some((key) => this.#isInSpan(key))
  }
}

export function footprintOf(works: readonly Work[]): Footprint {
  const shared: Uint8Array[] = []
  const exclusive: Uint8Array[] = []
  const spans: KeySpan[] = []
  for (const { checks, writes } of works) {
    for (const { key } of writes) exclusive.push(key)
    for (const check of checks) {
      if (check.type === 'range') spans.push(check)
      else if (check.type !== 'lock') shared.push(check.key)
    }
  }
  return new Footprint({ shared, exclusive, spans })
}
