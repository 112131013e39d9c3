import type { Stamp } from '../../base/protocol/history/stamp.ts'
import { jsonBytes } from '../../interfaces/http/json-bytes.ts'
import type { Skip, UndoneTransaction } from '../../layers/backup/undo/undo.ts'
import { formatCount } from '../progress.ts'
import { ChangeSummary, nameOf } from './change-summary.ts'

interface ListedSkip {
  readonly time: string
  readonly skip: Skip
  /** The first few of the transaction. */
  readonly changes: ChangeSummary
}

const CHANGES_PER_SKIP = 10
const EXPLANATIONS: Readonly<Record<Skip['reason'], string>> = {
  changed: 'has changed since',
  outside: 'is outside the selection',
  leased: 'was leased to a lock',
  lost: 'had a damaged value, which the history lacks',
  too_large: 'and the other keys had more data than one transaction can write',
  definition: 'defines a table; "keymesh restore --at" can restore that',
  dropped: 'is in a table that was dropped; "keymesh restore --at" can restore that',
  index: 'would violate an index of its table'
}

const SPLIT_ADVICE =
  'to revert the selected keys of these transactions that have not changed since, add ' +
  '--split-transactions'

/** Counts the outcomes of an undo, and keeps the first few. */
export class UndoReport {
  readonly counts = { reverted: 0, alreadyReverted: 0, skipped: 0 }
  readonly #changes: ChangeSummary
  readonly #skips: ListedSkip[] = []
  readonly #listedMax: number
  readonly #timeOf: (stamp: Stamp) => string
  /** `counts.skipped` then counts writes. */
  readonly #splits: boolean
  #maySplit = false

  constructor(listedMax: number, timeOf: (stamp: Stamp) => string, splits: boolean) {
    this.#splits = splits
    this.#changes = new ChangeSummary(listedMax)
    this.#listedMax = listedMax
    this.#timeOf = timeOf
  }

  add({ stamp, changes, outcome }: UndoneTransaction): void {
    if (outcome === 'already_reverted') this.counts.alreadyReverted++
    else if (outcome === 'reverted') {
      this.counts.reverted++
      for (const change of changes) this.#changes.add(change)
    } else {
      const { reason } = outcome
      this.counts.skipped += this.#splits ? changes.length : 1
      this.#maySplit ||= reason === 'outside' || (reason === 'changed' && changes.length > 1)
      if (this.#skips.length >= this.#listedMax) return
      const summary = new ChangeSummary(CHANGES_PER_SKIP)
      for (const change of changes) summary.add(change)
      this.#skips.push({ time: this.#timeOf(stamp), skip: outcome, changes: summary })
    }
  }

  lines(isDryRun: boolean): readonly string[] {
    const { reverted, alreadyReverted, skipped } = this.counts
    const [revert, skip] = isDryRun ? ['would revert', 'would skip'] : ['reverted', 'skipped']
    const unit = this.#splits ? 'write' : 'transaction'
    let unlisted = skipped
    const skips = this.#skips.map(({ time, skip: why, changes }) => {
      const [whole, writes] = [`the transaction of ${time}`, formatCount(changes.total, 'write')]
      const subject = this.#splits ? `${writes} of ${whole}` : `${whole} with ${writes}`
      unlisted -= this.#splits ? changes.total : 1
      return `${skip} ${subject}: ${nameOf(why)} ${EXPLANATIONS[why.reason]}`
    })
    const effect = this.#changes.describe(isDryRun ? 'present' : 'past')
    const facts = [
      `${revert} ${formatCount(reverted, 'transaction')}${reverted > 0 ? `: ${effect}` : ''}`,
      ...(skipped > 0 ? [`${skip} ${formatCount(skipped, unit)}`] : []),
      ...(alreadyReverted > 0 ? [`an earlier undo has reverted ${alreadyReverted}`] : [])
    ]
    return [
      ...(isDryRun ? this.#changes.lines() : []),
      ...skips,
      ...(unlisted > 0 ? [`and ${formatCount(unlisted, `more ${unit}`)}; see --limit`] : []),
      ...(this.#maySplit && !this.#splits ? [SPLIT_ADVICE] : []),
      facts.join('; ')
    ]
  }

  json(): object {
    const skips = this.#skips.map(({ time, skip: { reason, kind, name }, changes }) => ({
      time,
      reason,
      kind,
      name: typeof name === 'string' ? name : jsonBytes(name),
      writes: changes.total,
      changes: changes.json()
    }))
    return { ...this.counts, ...this.#changes.counts, changes: this.#changes.json(), skips }
  }
}
