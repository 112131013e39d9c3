import type { CallOptions } from '../api/key-api.ts'
import { outsideTransactions } from '../operations/callback-context.ts'

/** The state of a layer, such as a table, within one attempt of a transaction. */
export interface Extension {
  /**
   * Called after a condition has failed. Reloads what the layer's own conditions were made from,
   * and returns names for those versions. The transaction runs again if one of them is new.
   */
  refresh?(options: CallOptions): Promise<readonly string[]>
}

/** The versions with which one transaction has run so far. */
export class ExtensionVersions {
  readonly #known = new Set<string>()

  /** Resolves with false if nothing was outdated, so the failed condition is the callback's own. */
  async refresh(extensions: readonly Extension[], options: CallOptions): Promise<boolean> {
    const { size } = this.#known
    for (const extension of extensions) {
      const current = await outsideTransactions(() => extension.refresh?.(options))
      for (const version of current ?? []) this.#known.add(version)
    }
    return this.#known.size > size
  }
}
