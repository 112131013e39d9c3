import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import type { Corrected } from '../../../base/protocol/history/dates.ts'
import { momentAt } from '../../../base/protocol/history/moment.ts'
import { HISTORY_RANGE } from '../../../base/protocol/history/range.ts'
import { SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import { settingOf } from '../../../base/protocol/settings/values.ts'
import type { NodeReplicas } from '../node-replicas.ts'
import type { Replica } from '../replica.ts'
import { ok, type Responder } from '../replies.ts'

interface RangeDeps {
  readonly nodeReplicas: NodeReplicas
  readonly calendar: {
    measure(): void
    readonly corrections: Corrected['clockCorrections']
    readonly unrecordedOffsetMs: number | undefined
  }
  map(): ClusterMap | undefined
}

/** Answers a `history-range` request. It writes nothing. */
export function serveHistoryRange(replica: Replica, deps: RangeDeps, responder: Responder): void {
  replica.read('strong', responder, ({ applied }) => {
    const { time } = deps.nodeReplicas.stamps
    const map = replica.state.clusterMap() ?? deps.map()
    // A clock may have been set since the last tick.
    deps.calendar.measure()
    const body = HISTORY_RANGE.encode({
      oldest: replica.group === SYSTEM_GROUP ? 0 : replica.state.history.oldestStamp,
      // The stamp of an idle log is old, and keys may have expired since.
      now: Math.max(replica.stamp, momentAt(time)),
      // Until the node has learned the cluster time, use the time of the log.
      time: time || replica.clock.peek(),
      isEnabled: map !== undefined && settingOf(map, 'historyMs') > 0,
      clockCorrections: deps.calendar.corrections,
      unrecordedOffsetMs: deps.calendar.unrecordedOffsetMs
    })
    responder.respond(ok(applied, body))
  })
}
