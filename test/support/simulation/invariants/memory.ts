import { COMMAND_BYTES_MAX } from '../../../../src/base/protocol/limits.ts'
import type { NodeServer } from '../../../../src/core/server/node.ts'
import { offloadedBytesMin } from '../../../../src/core/storage/cache/row-memory.ts'
import { OffloadedRow } from '../../../../src/core/storage/values/offloaded-row.ts'
import type { SimulatedNode } from '../../../../src/testing/simulation/node.ts'
import { Violation } from '../../../../src/testing/simulation/violation.ts'

type ObservedNode = Pick<SimulatedNode, 'name' | 'disk' | 'server' | 'program'>

/**
 * Checks that applying holds a bounded amount of memory, whatever the entry copies. It measures the
 * rows themselves instead of trusting the node's own count.
 */
export class MemoryInvariants {
  /** What each process has held while its disk may have had no room for spill files. */
  readonly #excusedBytes = new WeakMap<NodeServer, number>()

  /** Call after each entry. No flush can have released its rows by then. */
  onExecuted({ name, disk, server, program }: ObservedNode): void {
    // The servers of released builds have no such bound.
    if (server === undefined || program !== undefined) return
    const { rowMemoryBytesMax, nodeRecentBytesMax } = server.deps.limits
    const watchBytes = server.nodeReplicas.watches.recentSize.bytes
    // The history may be full before a batch of entries, and is trimmed only after it.
    if (watchBytes > 2 * Math.max(nodeRecentBytesMax, COMMAND_BYTES_MAX) + COMMAND_BYTES_MAX)
      throw new Violation(`${name} holds ${watchBytes} bytes of changes for watches`)
    if (server.services.flusher.unflushedBytes <= rowMemoryBytesMax) return
    const bytes = heldRowBytes(server)
    const bytesMax = Math.max(rowMemoryBytesMax, this.#excusedBytes.get(server) ?? 0)
    if (bytes <= bytesMax) return
    if (Number.isFinite(disk.bytesMax)) this.#excusedBytes.set(server, bytes)
    else {
      throw new Violation(
        `${name} holds ${bytes} bytes of unflushed rows in memory; the maximum is ${bytesMax}`
      )
    }
  }
}

/** Leaves out the rows and remainders that are too short to be offloaded. */
export function heldRowBytes({ deps, services }: NodeServer): number {
  const lengthMin = offloadedBytesMin(deps.limits)
  let bytes = 0
  for (const row of services.cache.unflushedRows()) {
    const length = row instanceof OffloadedRow ? row.location.memoryBytes : row.length
    if (length >= lengthMin) bytes += length
  }
  return bytes
}
