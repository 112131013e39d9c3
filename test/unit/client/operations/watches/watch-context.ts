import { realClock, realTimers, systemRandom } from '../../../../../src/base/platform/system.ts'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import type { ClusterView } from '../../../../../src/base/protocol/cluster/view.ts'
import {
  decodeWatchQuery,
  type WatchedChange,
  type WatchPage,
  type WatchQuery
} from '../../../../../src/base/protocol/reads/watch.ts'
import type { WatchContext } from '../../../../../src/client/operations/watches/watch-context.ts'
import type { WatchSpec } from '../../../../../src/client/operations/watches/watcher.ts'
import type { CallOperation, OnOutcome } from '../../../../../src/client/routing/calls/types.ts'

/** All keys of a cluster with two partitions. */
export const EVERYTHING: WatchSpec = {
  span: { start: new Uint8Array(0), end: undefined },
  groupsOf: () => [1, 2],
  timeoutMs: 5_000
}

/** A cursor with partition 0 at `first` and partition 1 at position 10. */
export const cursorAt = (first: string): string => `1-abcdef01-2-${first}.a`

/**
 * Two partitions with one replica each. `answer` returns the pages for the nth poll, or undefined
 * to leave the poll pending.
 */
export function watchContext(
  answer: (query: WatchQuery, number: number) => readonly WatchPage[] | undefined,
  nodes: readonly [string, string] = ['a', 'a']
): WatchContext {
  const placements = nodes.map((node, i) => {
    return { group: i + 1, members: [{ replica: 1, node, voter: true }] }
  })
  const map = { clusterId: 'abcdef0123456789', settings: { partitions: 2 }, placements }
  let number = 0
  return {
    view: { map, leaders: [] } as unknown as ClusterView,
    clock: realClock,
    timers: realTimers,
    random: systemRandom(),
    call: (operation: CallOperation, _, onOutcome: (outcome: never) => void) => {
      const done = onOutcome as OnOutcome
      const later = setImmediate(() => {
        if (operation.kind === 'position') {
          const { group } = operation
          done({ ok: true, kind: 'position', position: 10, group, applied: 10 })
        } else if (operation.kind === 'watch') {
          const pages = answer(decodeWatchQuery(operation.query), number++)
          if (pages !== undefined) done({ ok: true, kind: 'watch', pages })
        }
      })
      return () => clearImmediate(later)
    }
  }
}

export const pageOf = (
  group: number,
  upTo: number,
  ...changes: readonly WatchedChange[]
): WatchPage => ({ group, verdict: 'ok', upTo, applied: upTo, changes })

export const putAt = (position: number, key: string): WatchedChange => ({
  position,
  ordinal: 0,
  key: utf8(key),
  revision: position,
  value: utf8('v'),
  expired: false
})
