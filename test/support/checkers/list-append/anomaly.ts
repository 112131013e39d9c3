import type { Transaction } from './transactions.ts'

/**
 * - `G0`, `G1c`, `G-single`, `G2-item`: dependency cycles (Adya 1999) with only ww edges, with ww
 *   and wr edges, with one rw edge, and with several. The suffix `-realtime` means that the cycle
 *   needs a real-time edge, so it violates only strict serializability.
 * - `G1a`: a read of a failed transaction's append. `G1b`: a read of an intermediate state.
 * - `internal`: a transaction's reads contradict its own steps.
 * - `duplicate`: a list contains an element twice. `phantom`: an element was never appended.
 * - `incompatible-order`: reads disagree on the order of elements.
 * - `lost-append`: an acknowledged append is missing from a later read and appears in no read.
 */
export type AnomalyKind =
  | Cyclic
  | `${Cyclic}-realtime`
  | 'G1a'
  | 'G1b'
  | 'internal'
  | 'duplicate'
  | 'phantom'
  | 'incompatible-order'
  | 'lost-append'

export type Cyclic = 'G0' | 'G1c' | 'G-single' | 'G2-item'

/** The common name of a cycle. */
export type Shape = 'lost update' | 'write skew' | 'long fork' | 'stale read' | 'causal reverse'

export interface Anomaly {
  readonly kind: AnomalyKind
  readonly shape?: Shape
  /** The transactions involved; for a cycle, in cycle order. */
  readonly transactions: readonly Transaction[]
  /** For a cycle, the message has one line per edge. */
  readonly message: string
}
