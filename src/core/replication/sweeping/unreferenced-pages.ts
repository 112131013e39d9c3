import type { KeyRange } from '../../../base/platform/state-store.ts'
import { SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import { SWEEP_BATCH_MAX } from '../../../base/protocol/limits.ts'
import type { PageSet } from '../../../base/protocol/redis/pages.ts'
import { pageOfRow, pageSetOfRow, pageSpan, UNREFERENCED_SPAN } from '../../state/redis/pages.ts'
import type { Step, SweepJob } from './sweeper.ts'

/** The most page sets (one per deleted large value) that are read at a time. */
const SETS_MAX = 16
const NO_BYTES = new Uint8Array(0)

/** Deletes the pages that no key refers to any more. */
export const UNREFERENCED_PAGES: SweepJob = {
  rowsInFlightMax: SETS_MAX * SWEEP_BATCH_MAX,
  rowsPerTick: 8 * SWEEP_BATCH_MAX,
  begin({ group, state: { pages } }) {
    if (!pages.mayHaveUnreferenced || group === SYSTEM_GROUP) return undefined
    pages.mayHaveUnreferenced = false
    return sweepSets(UNREFERENCED_SPAN)
  },
  onFailure({ state }) {
    state.pages.mayHaveUnreferenced = true
  }
}

const sweepSets = (range: KeyRange): Step => ({
  range,
  limit: SETS_MAX,
  plan({ entries, next }) {
    const sets = entries.map(([rowKey]) => pageSetOfRow(rowKey))
    const steps = sets.map((pageSet) => sweepPages(pageSet, pageSpan(pageSet)))
    return { next: next === undefined ? steps : [...steps, sweepSets({ ...range, gte: next })] }
  }
})

const sweepPages = (pageSet: PageSet, range: KeyRange): Step => ({
  range: { ...range, isHeadEnough: () => true },
  limit: SWEEP_BATCH_MAX,
  project: () => NO_BYTES,
  plan({ entries, next }) {
    const pages = entries.map(([rowKey]) => pageOfRow(rowKey))
    const operation = { type: 'sweep-pages', pageSet, pages, isLast: next === undefined } as const
    return {
      deletion: { operation, rows: pages.length + 1 },
      next: next === undefined ? [] : [sweepPages(pageSet, { ...range, gte: next })]
    }
  }
})
