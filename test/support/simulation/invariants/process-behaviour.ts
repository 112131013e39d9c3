import type { StoreId } from '../../../../src/base/protocol/ids.ts'
import type { SimulatedNode } from '../../../../src/testing/simulation/node.ts'
import { Violation } from '../../../../src/testing/simulation/violation.ts'

/** Checks how a node reacts to disk failures, and that its map epoch never decreases. */
export class ProcessInvariants {
  readonly #epochs = new Map<StoreId, number>()

  /** Call after every step. */
  check(node: SimulatedNode): void {
    checkDisk(node)
    this.#checkMap(node)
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
