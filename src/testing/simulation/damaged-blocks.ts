import type { DiskFault } from '../../base/platform/disk.ts'
import type { StoreVerification, TableCheck } from '../../base/platform/state-store.ts'
import { compareBytes } from '../../base/protocol/bytes.ts'
import { type BlockKeys, StateDamaged } from '../../core/state/rows/damage.ts'
import { IndexDamaged } from '../../core/storage/errors.ts'
import { groupOfStateKey } from '../../core/storage/layout/store-keys.ts'

const REASON = 'a simulated block does not match its checksum'

/**
 * The checksums of a simulated store's blocks. As in the verified LevelDB, a damaged block is
 * reported once, when a read covers it or somebody asks for a check.
 */
export class DamagedBlocks implements StoreVerification {
  readonly isInherited = false
  #unreported: readonly BlockKeys[] = []
  #onFault: ((fault: DiskFault) => void) | undefined

  /** Whether the node has verified its rows, and relies on the checksums from now on. */
  get isConfirmed(): boolean {
    return this.#onFault !== undefined
  }

  /** The block must lie within the key index, or within the rows of one group. */
  add(block: BlockKeys): void {
    this.#unreported = [...this.#unreported, block]
  }

  /** Call when the process ends. The next one verifies all rows, and builds the index again. */
  reset(): void {
    this.#unreported = []
    this.#onFault = undefined
  }

  /** Reports the blocks from `first` to `last`, and returns the fault for their reader. */
  verifyRange(first: Uint8Array, last: Uint8Array): DiskFault | undefined {
    if (this.#unreported.length === 0) return undefined
    const found = this.#unreported.filter(
      (block) => compareBytes(block.first, last) <= 0 && compareBytes(first, block.last) <= 0
    )
    this.#unreported = this.#unreported.filter((block) => !found.includes(block))
    const faults = found.map(faultOf)
    for (const fault of faults) this.#onFault?.(fault)
    return faults.find((one) => one instanceof StateDamaged && one.group === groupOfStateKey(first))
  }

  confirm(onFault: (fault: DiskFault) => void): void {
    this.#onFault = onFault
  }

  verifyFiles(): undefined {
    this.verifyRange(Uint8Array.of(), Uint8Array.of(0xff))
  }

  tableChecks(): readonly TableCheck[] {
    return this.#unreported.length === 0 ? [] : [(done) => done(this.verifyFiles())]
  }

  revoke(): void {}

  suspend(): () => void {
    return () => {}
  }
}

function faultOf(block: BlockKeys): DiskFault {
  const group = groupOfStateKey(block.first)
  if (group === undefined) return new IndexDamaged(REASON, block)
  return new StateDamaged(group, REASON, { block })
}
