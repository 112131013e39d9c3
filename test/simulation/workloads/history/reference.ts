import type { ClusterMap } from '../../../../src/base/protocol/cluster/map.ts'
import type { Failure } from '../../../../src/base/protocol/errors.ts'
import type { Stamp } from '../../../../src/base/protocol/history/stamp.ts'
import { Violation } from '../../../../src/testing/simulation/violation.ts'
import type { ChangeInvariants } from '../../../support/simulation/invariants/changes.ts'
import { keyNameOf } from '../../../support/simulation/invariants/transaction-parts.ts'
import type { SimulatedCluster } from '../../../support/simulation/simulated-cluster.ts'
import { StampInvariants } from '../../invariants/stamps.ts'

interface Version {
  readonly revision: number
  readonly value: Uint8Array | undefined
}

const SHOWN_CHARACTERS_MAX = 200

/** What readers of the history must see. It is built from the logs, and reads no block. */
export class Reference {
  readonly compared = {
    'current snapshots': 0,
    'past snapshots': 0,
    'keys of snapshots': 0,
    'Redis pages': 0,
    'changes of feeds': 0,
    'initial states of feeds': 0,
    'successive calls': 0,
    'refusals as compacted': 0
  }
  readonly cluster: SimulatedCluster
  readonly changes: ChangeInvariants
  readonly stamps: StampInvariants
  /** The latest that any replica has applied. */
  #map: ClusterMap | undefined

  constructor(cluster: SimulatedCluster) {
    this.cluster = cluster
    this.changes = cluster.recordChanges()
    this.stamps = new StampInvariants(cluster.invariants, this.changes)
    cluster.invariants.subscribe(({ states }) => {
      const map = states.host.clusterMap()
      if (map !== undefined && map.epoch > (this.#map?.epoch ?? 0)) this.#map = map
    })
  }

  /** The oldest moment that all partitions have, if they all have a history. */
  get oldest(): Stamp | undefined {
    const { changes } = this
    const each = Array.from(changes.groups(), (group) => changes.historyOf(group)?.oldestStamp ?? 0)
    const oldest = Math.max(...each)
    return Number.isFinite(oldest) ? oldest : undefined
  }

  /** Returns a function that tells whether the history has had `moment` ever since this call. */
  trackCoverage(moment: () => Stamp): () => boolean {
    // The history is off as soon as the map says so, although the partitions follow only later.
    return this.changes.trackCoverage(
      ({ oldestStamp, settings }) =>
        settings.since === this.#map?.history?.since && oldestStamp <= moment()
    )
  }

  /** No change may join a moment that a reader has seen. */
  onShown(stamp: Stamp): void {
    for (const group of this.changes.groups()) this.stamps.onClosed(group, stamp)
  }

  /** A fault may fail any reader, but only one outside the history may be refused. */
  checkFailure(reader: string, { code, message }: Failure, isCovered: boolean): void {
    this.cluster.sim.trace(`${reader} ${code}`)
    if (code !== 'compacted' && code !== 'invalid_argument') return
    if (isCovered) throw new Violation(`${reader} within the history got ${code}: ${message}`)
    if (code === 'compacted') this.compared['refusals as compacted']++
  }
}

export const describeVersion = (version: Version | undefined): string =>
  version?.value === undefined ? 'nothing' : `(${version.revision}) ${keyNameOf(version.value)}`

/** Throws a Violation that names the first difference. */
export function checkEqual(
  what: string,
  actual: readonly string[],
  expected: readonly string[]
): void {
  const show = (line = 'the end'): string => JSON.stringify(line.slice(0, SHOWN_CHARACTERS_MAX))
  for (let i = 0; i < Math.max(actual.length, expected.length); i++) {
    if (actual[i] !== expected[i])
      throw new Violation(`${what} has ${show(actual[i])}; expected ${show(expected[i])}`)
  }
}
