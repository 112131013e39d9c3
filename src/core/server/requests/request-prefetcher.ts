import { probe } from '../../../base/platform/code-probe.ts'
import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import { decodeCommand, operationTypeOf } from '../../../base/protocol/commands/command.ts'
import { partsOf } from '../../../base/protocol/commands/operations.ts'
import { groupOfPartition } from '../../../base/protocol/ids.ts'
import { partitionOf } from '../../../base/protocol/keys/partitioning.ts'
import type { NodeReplicas } from '../../replication/node-replicas.ts'
import type { Replica } from '../../replication/replica.ts'
import { decodeOrReject } from '../../replication/replies.ts'
import { runUnlessDamaged } from '../../state/rows/damage.ts'
import { dataLookup } from '../../state/rows/row-keys.ts'
import type { UsedRow } from '../../state/rows/rows.ts'
import { rowsUsedBy } from '../../state/used-rows.ts'
import type { ActiveRequest } from './active-request.ts'
import { overloaded } from './admission-control.ts'

/** The rows that requests may be waiting for. Those of committed entries wait behind them. */
const FETCHED_ROWS_MAX = 2_048

export interface RequestPrefetcherDeps {
  readonly nodeReplicas: NodeReplicas
  map(): ClusterMap | undefined
}

/** While reads wait for the disk, delays a request until other threads have fetched its rows. */
export class RequestPrefetcher {
  readonly #deps: RequestPrefetcherDeps
  #fetchedRows = 0

  constructor(deps: RequestPrefetcherDeps) {
    this.#deps = deps
  }

  get isCold(): boolean {
    return this.#deps.nodeReplicas.cache.isCold
  }

  /** A read that waits gives up its admission, so that gets of cached keys do not wait for it. */
  beforeRead(
    replica: Replica,
    active: ActiveRequest,
    keys: readonly Uint8Array[],
    read: () => void
  ): void {
    if (!this.isCold) return read()
    const { partitions } = (this.#deps.map() as ClusterMap).settings
    const rows = keys.map((key): UsedRow => {
      const group = groupOfPartition(partitionOf(key, partitions))
      return { group, key: dataLookup(key), part: 'whole' }
    })
    if (this.#fetch(replica, active, rows, read)) active.releaseAdmission(false)
  }

  /**
   * A leader reads the values that a write needs before it proposes that write, in case they are
   * damaged. What the write only replaces is fetched when its entry is committed.
   */
  beforeWrite(replica: Replica, active: ActiveRequest, write: () => void): void {
    const { body } = active.request
    const type = operationTypeOf(body)
    if (type === 'put' || type === 'delete' || !replica.isLeader) return write()
    const command = decodeOrReject(body, decodeCommand, active)
    if (command === undefined) return
    const rows = partsOf(command.operation).length > 0 ? rowsUsedBy(command, replica.state) : []
    const values = rows.filter(({ part }) => part === 'whole')
    this.#fetch(replica, active, values, write)
  }

  /** Returns whether the request waits. */
  #fetch(replica: Replica, active: ActiveRequest, all: readonly UsedRow[], serve: () => void) {
    const { nodeReplicas } = this.#deps
    const rows = all.filter(({ group }) => replica.log.get(group) !== undefined)
    const resume = (): void => {
      this.#fetchedRows -= rows.length
      if (nodeReplicas.isStopped || active.isExpired(nodeReplicas.clock.monotonic())) return
      if (nodeReplicas.get(replica.group) === replica) runUnlessDamaged(serve)
      else active.respond(replica.notLeader())
    }
    if (this.#fetchedRows >= FETCHED_ROWS_MAX && !nodeReplicas.cache.hasInMemory(rows))
      active.respond(overloaded('requests'))
    else if (!nodeReplicas.cache.prefetch(rows, resume)) serve()
    else {
      probe('server: a request waits for the disk')
      this.#fetchedRows += rows.length
      return true
    }
    return false
  }
}
