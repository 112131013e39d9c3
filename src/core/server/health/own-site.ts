import { isSealedEpoch } from '../../../base/protocol/backup/seal.ts'
import { CURSOR_KEY } from '../../../base/protocol/backup/standby.ts'
import { equalBytes } from '../../../base/protocol/bytes.ts'
import { groupOfPartition, SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import type { StandbyStatus } from '../../../base/protocol/inspection/api.ts'
import type { Request, RequestKind } from '../../../base/protocol/links/request.ts'
import { REPLACED, type SiteRole } from '../../../base/protocol/links/site-role.ts'
import { asksForBlocks } from '../../../base/protocol/reads/watch.ts'
import { settingOf } from '../../../base/protocol/settings/values.ts'
import type { Mesh } from '../../mesh/mesh.ts'
import { standbyOf } from '../../placement/status/standby-status.ts'
import type { NodeReplicas } from '../../replication/node-replicas.ts'
import type { Replica } from '../../replication/replica.ts'
import { type ReplyContent, rejected } from '../../replication/replies.ts'
import type { Part } from '../../runtime/part.ts'
import type { LeaderTable } from '../balancing/leader-table.ts'
import { standbyReportOf } from './standby-report.ts'

interface Node extends Mesh {
  readonly handshakes: { announce(role: SiteRole | undefined): void }
  readonly leaders: LeaderTable
  readonly nodeReplicas: NodeReplicas
}

const FIRST_GROUP = groupOfPartition(0)

const STATES: Readonly<Record<StandbyStatus['phase'], SiteRole['state']>> = {
  sealed: 'changing',
  following: 'standby',
  'handing-over': 'changing',
  'handed-over': 'replaced',
  promoting: 'changing'
}

const PROBLEMS: Readonly<Record<SiteRole['state'], readonly string[]>> = {
  source: [],
  'cut-off': ['this node reaches no majority'],
  changing: ['this cluster is changing between source and standby'],
  standby: ['this cluster is a standby'],
  replaced: ['a switch has replaced this cluster']
}

/** The requests whose callers take the reply for the present. Backups and snapshots have a date. */
const CURRENT_READS: ReadonlySet<RequestKind> = new Set([
  'get',
  'get-many',
  'log-read',
  'scan',
  'scans',
  'merged-scan',
  'watch',
  'lock',
  'lock-set',
  'evaluate',
  'await-keys',
  'await-jobs'
])

/** Knows whether this cluster is a source or a standby, and tells clients when that changes. */
export class OwnSite implements Part {
  readonly #node: Node
  #announced: SiteRole | undefined

  constructor(node: Node) {
    this.#node = node
  }

  tick(): void {
    this.refresh()
  }

  /** Returns the role, which all linked clients have then been sent. */
  refresh(): SiteRole | undefined {
    const { map } = this.#node.membership
    const own = this.#role()
    const isPaired = own.epoch > 0 || (map !== undefined && settingOf(map, 'historyMs') > 0)
    const [last, role] = [this.#announced, isPaired ? own : undefined]
    this.#announced = role
    if (role?.state !== last?.state || role?.epoch !== last?.epoch)
      this.#node.handshakes.announce(role)
    return role
  }

  /** Why a load balancer should send no writes to this cluster. */
  get writeProblems(): readonly string[] {
    return PROBLEMS[this.#role().state]
  }

  /** Copiers and archives may still read the cursor and the last changes. */
  refusalOf({ kind, group, body }: Request): ReplyContent | undefined {
    if (this.#announced === undefined || !CURRENT_READS.has(kind)) return undefined
    if (!this.#node.nodeReplicas.get(group)?.state.barriers.isSealed) return undefined
    if (kind === 'get' ? equalBytes(body, CURSOR_KEY) : kind === 'watch' && asksForBlocks(body))
      return undefined
    return this.#role().state === 'replaced' ? rejected('replaced', REPLACED) : undefined
  }

  #role(): SiteRole {
    const first = this.#node.nodeReplicas.get(FIRST_GROUP)
    const own = epochOf(first)
    const standby = first && own !== undefined ? standbyReportOf(first, 0) : this.#reportedStandby()
    const epoch = own ?? this.#otherEpoch()
    // Reports arrive later than the end of a seal.
    if (standby !== undefined && (epoch === undefined || isSealedEpoch(epoch)))
      return { state: STATES[standby.phase], epoch: epoch ?? 0 }
    if (standby !== undefined || isSealedEpoch(epoch ?? 0))
      return { state: 'changing', epoch: epoch ?? 0 }
    return { state: this.#reachesMajority() ? 'source' : 'cut-off', epoch: epoch ?? 0 }
  }

  #otherEpoch(): number | undefined {
    const { membership, nodeReplicas } = this.#node
    for (const { group } of membership.map?.placements ?? []) {
      const epoch = group === SYSTEM_GROUP ? undefined : epochOf(nodeReplicas.get(group))
      if (epoch !== undefined) return epoch
    }
    return undefined
  }

  #reportedStandby(): StandbyStatus | undefined {
    const { detector, leaders } = this.#node
    const reports = this.#voters().flatMap((node) => {
      const report = detector.reportOf(node)
      return report === undefined ? [] : [[node, report] as const]
    })
    const leader = leaders.leaderOf(FIRST_GROUP, undefined) ?? ''
    return standbyOf({ leaders: { [FIRST_GROUP]: leader }, reports: new Map(reports) })
  }

  #reachesMajority(): boolean {
    const { detector, membership } = this.#node
    const voters = this.#voters()
    const reached = voters.filter(
      (id) => id === membership.identity.nodeId || detector.reportOf(id)
    )
    return 2 * reached.length > voters.length
  }

  #voters(): readonly string[] {
    const members = this.#node.membership.map?.placements[FIRST_GROUP]?.members ?? []
    return members.filter(({ voter }) => voter).map(({ node }) => node)
  }
}

function epochOf(replica: Replica | undefined): number | undefined {
  return replica?.hasState ? replica.state.barriers.seal.epoch : undefined
}
