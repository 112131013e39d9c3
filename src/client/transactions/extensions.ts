import type { CallOptions } from '../api/key-api.ts'
import { outsideTransactions } from '../operations/callback-context.ts'

/** The state of a layer, such as a table, within one attempt of a transaction. */
export interface Extension {
  /**
   * Called after a condition has failed. Reloads what the layer's own conditions were made from,
   * and returns names for those versions. The transaction runs again if one of them is new.
   */
  refresh?(options: CallOptions): Promise<readonly string[]>
  /** Called after any failure. The transaction runs again if what it has used has a successor. */
  isReplaced?(error: unknown, options: CallOptions): Promise<boolean>
}

export interface LastAttempt {
  readonly extensions: readonly Extension[]
  readonly hasFailedCondition: boolean
}

/** Decides whether one transaction has failed only because its extensions were outdated. */
export class ExtensionRetries {
  /** The versions with which the transaction has run so far. */
  readonly #known = new Set<string>()

  /** Rejects if a refresh fails, unless a replacement explains that. */
  async mustRepeat(
    { extensions, hasFailedCondition }: LastAttempt,
    error: unknown,
    options: CallOptions
  ): Promise<boolean> {
    if (!hasFailedCondition) return await isAnyReplaced(extensions, error, options)
    try {
      return await this.#refresh(extensions, options)
    } catch (problem) {
      if (await isAnyReplaced(extensions, problem, options)) return true
      throw problem
    }
  }

  /** Resolves with false if nothing was outdated, so the failed condition is the callback's own. */
  async #refresh(extensions: readonly Extension[], options: CallOptions): Promise<boolean> {
    const { size } = this.#known
    for (const extension of extensions) {
      const current = await outsideTransactions(() => extension.refresh?.(options))
      for (const version of current ?? []) this.#known.add(version)
    }
    return this.#known.size > size
  }
}

async function isAnyReplaced(all: readonly Extension[], error: unknown, options: CallOptions) {
  for (const extension of all) if (await extension.isReplaced?.(error, options)) return true
  return false
}
