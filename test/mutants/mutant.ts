/** A text replacement. `from` must occur exactly once in `file`. */
export interface Edit {
  readonly file: string
  readonly from: string
  readonly to: string
}

/** A deliberate bug that the tests must detect. */
export interface Mutant {
  /** For example `M1`. A letter suffix marks a variant of the same fault. */
  readonly id: string
  readonly description: string
  readonly edits: readonly Edit[]
  /** Whether the search runs only the lock workload. */
  readonly usesLockWorkload?: boolean
  /**
   * The test file that detects the mutant, in place of a search over seeds. It is for faults that
   * need a sequence of events that random runs rarely produce.
   */
  readonly detectedBy?: string
}
