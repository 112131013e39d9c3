import { assert } from '../../../base/platform/assert.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import type { LiveTopics } from '../../../base/protocol/inspection/api.ts'
import { spanOfPrefix } from '../../../base/protocol/reads/scan.ts'
import type { Action } from '../../../core/auth/permissions.ts'
import { READ_USAGE, rangeAction } from '../../../core/auth/rules.ts'
import { clusterStatus } from '../../../core/placement/status/cluster-status.ts'
import { keyText } from '../../../core/state/rows/row-keys.ts'
import {
  readChanges,
  readLocks,
  readQueues,
  readSlowRequests,
  readTransactions
} from '../../inspection/cluster/activity.ts'
import { readEvents } from '../../inspection/cluster/events.ts'
import { readHistory, readLoad, statsOf } from '../../inspection/cluster/figures.ts'
import { readPlan } from '../../inspection/cluster/moves.ts'
import { withCauseNames } from '../../inspection/cluster/partition-usage.ts'
import { type NodeReports, PARTIAL_WAIT_MS, type Survey } from '../../inspection/cluster/survey.ts'
import { readUsage } from '../../inspection/cluster/usage.ts'
import { keyBytes } from '../../inspection/queries.ts'
import { lockListAction, monitorAction, type Viewer } from './viewer.ts'

export type TopicName = keyof LiveTopics

export interface TopicContext {
  readonly viewer: Viewer
  readonly survey: Survey
  /** Fetches the statistics of all nodes. Topics that are read together share one such fetch. */
  readonly stats: () => Promise<NodeReports<'stats'>>
  /**
   * The position up to which each group's changes have been read. It is kept for the topic's next
   * `read`.
   */
  readonly positions: Map<GroupId, number>
}

export interface Topic<T = unknown> {
  readonly action: (viewer: Viewer) => Action
  /**
   * The time between reads, in polling intervals, which grow with the cluster. 0 means every
   * second.
   */
  readonly rounds: number
  /**
   * Returns a cache key: viewers with equal keys share one result of `read`. The key must therefore
   * include every property of the viewer that `read` uses.
   */
  readonly variant?: (viewer: Viewer) => unknown
  /** `read` is skipped as long as this function returns the same value. */
  readonly version?: (context: TopicContext) => unknown
  readonly read: (context: TopicContext) => T | Promise<T>
}

/**
 * A cache key for the user's permissions. It includes the map's epoch, since any epoch can change
 * them.
 */
function permissionsOf({ backend }: Viewer): string {
  const user = backend.caller?.principal ?? ''
  return user && `${user} ${backend.map()?.epoch}`
}

const displayOf = (viewer: Viewer) => [permissionsOf(viewer), viewer.query.encoding, viewer.limit]

const clusterVersion = ({ viewer }: TopicContext): string =>
  `${viewer.backend.map()?.epoch} ${viewer.deps.events.version}`

const countsOf =
  (name: 'events' | 'slow') =>
  async ({ stats }: TopicContext): Promise<string> =>
    Array.from((await stats()).reports.values(), (report) => [
      report.startedAt,
      report[name]
    ]).join()

export const TOPICS: { readonly [Name in TopicName]: Topic<LiveTopics[Name]> } = {
  whoami: {
    action: () => ({ call: 'whoami', category: 'other', needs: [] }),
    rounds: 0,
    variant: permissionsOf,
    version: ({ viewer }) => viewer.backend.map()?.epoch,
    read: ({ viewer }) => viewer.identity()
  },
  cluster: {
    action: () => monitorAction('cluster'),
    rounds: 0,
    version: clusterVersion,
    read: ({ viewer: { deps } }) => {
      const view = deps.view()
      assert(view !== undefined, 'a viewer has no cluster map')
      return clusterStatus(view)
    }
  },
  stats: {
    action: () => monitorAction('stats'),
    rounds: 1,
    read: async ({ survey, stats }) => statsOf(survey, await stats())
  },
  load: { action: () => monitorAction('load'), rounds: 5, read: ({ survey }) => readLoad(survey) },
  history: {
    action: () => monitorAction('history'),
    rounds: 10,
    read: ({ survey }) => readHistory(survey)
  },
  events: {
    action: () => monitorAction('events'),
    rounds: 1,
    variant: ({ limit }) => limit,
    version: countsOf('events'),
    read: async ({ viewer, survey, stats }) => readEvents(survey, await stats(), viewer.limit)
  },
  slow: {
    action: () => monitorAction('list slow requests', 'read'),
    rounds: 5,
    variant: displayOf,
    version: countsOf('slow'),
    read: ({ viewer, survey }) => readSlowRequests(survey, viewer.limit, viewer)
  },
  plan: {
    action: () => monitorAction('plan'),
    rounds: 1,
    version: clusterVersion,
    read: ({ survey }) => readPlan(survey, { changes: [], added: [] })
  },
  locks: {
    action: () => lockListAction(undefined),
    rounds: 2,
    variant: (viewer) => [displayOf(viewer), viewer.prefix, viewer.query.sort, viewer.query.offset],
    read: ({ viewer, survey }) => readLocks(survey, viewer.lockFilter(undefined), viewer)
  },
  lock: {
    action: ({ key }) => lockListAction(key),
    rounds: 0,
    variant: ({ key, query }) => [key, query.encoding],
    read: ({ viewer, survey }) => readLocks(survey, viewer.lockFilter(viewer.key), viewer)
  },
  transactions: {
    action: () => monitorAction('list transactions', 'read'),
    rounds: 2,
    variant: displayOf,
    read: ({ viewer, survey }) => readTransactions(survey, viewer.limit, viewer)
  },
  queues: {
    action: () => monitorAction('list queues', 'read'),
    rounds: 2,
    variant: ({ limit }) => limit,
    read: ({ viewer, survey }) => readQueues(survey, viewer.limit)
  },
  usage: {
    action: () => READ_USAGE,
    rounds: 2,
    variant: displayOf,
    read: async ({ viewer: { deps, format, limit }, survey }) => {
      const waitMs = Math.min(PARTIAL_WAIT_MS, survey.remainingMs)
      const { users, keys, partitions, unreachable } = await readUsage(deps, survey.map, waitMs)
      const named = keys.slice(0, limit).map((row) => ({ ...row, key: format(keyText(row.key)) }))
      return {
        time: deps.date(),
        unreachable,
        users: users.slice(0, limit),
        keys: named,
        partitions: partitions.slice(0, limit).map((row) => withCauseNames(row, format))
      }
    }
  },
  changes: {
    action: ({ prefix }) => rangeAction('watch', spanOfPrefix(keyBytes(prefix))),
    rounds: 1,
    variant: ({ prefix, query }) => [prefix, query.encoding],
    read: ({ viewer, survey, positions }) => readChanges(survey, viewer.prefix, positions, viewer)
  }
}

/** Returns the parts of a TopicContext that are shared by all topics read at the same time. */
export function roundOf(survey: Survey): Pick<TopicContext, 'survey' | 'stats'> {
  let stats: Promise<NodeReports<'stats'>> | undefined
  return { survey, stats: () => (stats ??= survey.allNodes('stats', {})) }
}
