import type { NodeId, StoreId } from '../../../base/protocol/ids.ts'
import { holdsForMajority } from '../../../core/raft/quorum.ts'
import type { NodeReplicas } from '../../../core/replication/node-replicas.ts'
import type { SimulatedNode } from '../node.ts'
import { Violation } from '../violation.ts'

/** How long a node may lead a log whose last entry only its own disk keeps from committing. */
const HUNG_MS = 2_000

/** Checks how a node reacts to disk failures, and that its map epoch never decreases. */
export class ProcessInvariants {
  readonly #epochs = new Map<StoreId, number>()
  /** The time since which each node has been leading with a hung disk. */
  readonly #hung = new Map<NodeId, number>()

  /** Call after every step. `now` is in virtual milliseconds. */
  check(node: SimulatedNode, now: number): void {
    checkDisk(node)
    this.#checkHungDisk(node, now)
    this.#checkMap(node)
  }

  /** Checks that a leader with a hung disk gives way to better ones (hashicorp/raft#503). */
  #checkHungDisk({ name, process, server }: SimulatedNode, now: number): void {
    const isAwake = process !== undefined && !process.paused && !process.busy
    const leads = isAwake && server !== undefined && ledOnHungDisk(server.nodeReplicas)
    if (!leads) {
      this.#hung.delete(name)
      return
    }
    const since = this.#hung.get(name)
    if (since === undefined) this.#hung.set(name, now)
    else if (now - since > HUNG_MS) {
      throw new Violation(`${name} still leads although its disk has hung for ${HUNG_MS} ms`)
    }
  }

  #checkMap({ name, server, diskLoss }: SimulatedNode): void {
    // Skip a node that is not a member yet, because it does not store its map.
    if (server === undefined || diskLoss !== undefined || !server.membership.isMember) return
    const { map, identity } = server.membership
    const { storeId } = identity
    const epoch = map?.epoch ?? 0
    const before = this.#epochs.get(storeId) ?? 0
    if (epoch < before) {
      throw new Violation(`${name} went back from map epoch ${before} to ${epoch}`)
    }
    if (epoch > before) this.#epochs.set(storeId, epoch)
  }
}

/** Checks that a process exits after a failed write or sync, as the disk's state is unknown. */
function checkDisk({ name, process, server, disk, store }: SimulatedNode): void {
  if (process === undefined || server?.stopping) return
  if (disk.failedProcess === process || store.failedProcess === process) {
    throw new Violation(`${name} still runs although its disk failed`)
  }
}

function ledOnHungDisk(nodeReplicas: NodeReplicas): boolean {
  if (nodeReplicas.syncAgeMs < HUNG_MS / 4) return false
  return [...nodeReplicas.logs()].some(({ raft, id }) => {
    const { commit, lastIndex, configuration } = raft.status
    const others = configuration.members.filter(({ replica }) => replica !== id)
    const hasAll = (node: NodeId): boolean =>
      others.some((it) => it.node === node && raft.progress(it.replica)?.match === lastIndex)
    return commit < lastIndex && holdsForMajority(configuration, hasAll)
  })
}
