import { equalBytes, startsWith, utf8 } from '../../../base/protocol/bytes.ts'
import { MARKER } from '../../../client/keys/claim-prefix.ts'
import type { LocatedStore } from './locate.ts'
import type { Counts, StoreContext, StoreRestore } from './store-restore.ts'

/** Returns a test for the keys of the cluster that the restores of `stores` take care of. */
export function ownerTest(
  stores: readonly Pick<LocatedStore, 'target' | 'layer'>[]
): (key: Uint8Array) => boolean {
  const owners = stores.map(({ target, layer }) => ({
    prefix: utf8(target),
    marker: utf8(target + MARKER),
    sections: layer.sections.map((section) => utf8(target + section))
  }))
  return (key) =>
    owners.some(
      ({ prefix, marker, sections }) =>
        startsWith(key, prefix) &&
        (sections.some((section) => startsWith(key, section)) || equalBytes(key, marker))
    )
}

/** The stores of one restore or import. All are checked before any is written. */
export class StoreSet {
  readonly #context: StoreContext
  readonly #restores: readonly (readonly [LocatedStore, StoreRestore])[]

  constructor(context: StoreContext, stores: readonly LocatedStore[]) {
    this.#context = context
    this.#restores = stores.map((store) => [store, store.layer.restore({ ...context, ...store })])
  }

  async check(): Promise<Counts> {
    const counts = { files: 0, rows: 0, deleted: 0 }
    for (const [, restore] of this.#restores) await restore.check(counts)
    return counts
  }

  /** Updates `counts` as it goes. */
  async run(counts: Counts): Promise<void> {
    const { kv, call } = this.#context
    for (const [{ target, layer }, restore] of this.#restores) {
      const [key, value] = [target + MARKER, utf8(layer.marker)]
      await kv.txn({ if: [{ key, value }], ops: [], else: [{ put: key, value }] }, call)
      await restore.run(counts)
    }
  }
}
