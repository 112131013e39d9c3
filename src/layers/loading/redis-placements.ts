import { startsWith, utf8 } from '../../base/protocol/bytes.ts'
import { runOperation } from '../../client/calls/promises.ts'
import type { BackupContext } from '../../client/operations/moments/cut.ts'
import { toByteString } from '../../client/redis/byte-string.ts'
import {
  homePrefix,
  KeyLayout,
  NO_PLACEMENTS,
  PLACEMENT,
  redisKeyOf,
  spreadPrefix
} from '../../client/redis/key-layout.ts'
import { parseSettings, type Settings, updateSettings } from '../../client/redis/settings.ts'
import { refusal } from '../moments/cluster.ts'
import { kindOf } from '../moments/record-kinds.ts'

const [HOME_START, SPREAD_START] = [utf8('{redis:'), utf8('redis:')]
const BOOKKEEPING = /^(?:\{redis:catalog\}|redis:(?:catalog|messages):)/
const UNSPREAD = new KeyLayout(NO_PLACEMENTS, 1)

/** Whether the key belongs to the Redis interface, but to none of its databases. */
export const isRedisBookkeeping = (key: Uint8Array): boolean => BOOKKEEPING.test(toByteString(key))

/**
 * Sets the placement (one partition, or spread over all) of each Redis database that a restore or
 * import writes to. An existing placement is never changed, because Redis commands would no longer
 * find the existing keys.
 */
export class RedisPlacements {
  /**
   * For each database that has keys, the placements that those keys need. A key with a hash tag
   * works with either placement.
   */
  readonly #needed = new Map<number, Set<string>>()
  #saved: Settings | undefined

  /** Call with each key that will be written. */
  add({ key, value }: { readonly key: Uint8Array; readonly value: Uint8Array }): void {
    const isAtHome = startsWith(key, HOME_START)
    if (!isAtHome && !startsWith(key, SPREAD_START)) return
    if (kindOf({ key }) === 'redis-settings') this.#saved = parseSettings(toByteString(value))
    const storedKey = toByteString(key)
    const found = redisKeyOf(storedKey)
    if (found === undefined) return
    const needed = this.#needed.getOrInsertComputed(found.database, () => new Set())
    if (isAtHome) needed.add(PLACEMENT.single)
    else if (UNSPREAD.storedKey(found.database, found.key) !== storedKey)
      needed.add(PLACEMENT.spread)
  }

  /**
   * Stores the placements. If the input has Redis settings, a conflict rejects with KeyMeshError.
   * Otherwise conflicts are returned as warnings, since the keys may only look like Redis keys.
   */
  async apply(context: Pick<BackupContext, 'call'>, timeoutMs: number): Promise<readonly string[]> {
    if (this.#saved === undefined && this.#needed.size === 0) return []
    const update = updateSettings(context, { timeoutMs }, (settings) => this.#merged(settings))
    const outcome = await runOperation(update)
    const conflicts = this.#conflicts(outcome.settings)
    if (this.#saved === undefined || conflicts.length === 0) return conflicts
    throw refusal(`${conflicts[0]}`)
  }

  #merged(current: Settings): Settings {
    if (this.#saved !== undefined && this.#conflicts(current).length > 0) return current
    const placements = [...current.placements].map((placement, database) =>
      placement === PLACEMENT.unset ? this.#wanted(database) : placement
    )
    return { ...current, ...this.#saved, placements: placements.join('') }
  }

  #wanted(database: number): string {
    if (this.#saved !== undefined) return this.#saved.placements.charAt(database)
    const needed = this.#needed.get(database)
    if (needed === undefined) return PLACEMENT.unset
    return needed.has(PLACEMENT.spread) && needed.size === 1 ? PLACEMENT.spread : PLACEMENT.single
  }

  #conflicts({ placements }: Settings): readonly string[] {
    return [...this.#needed].flatMap(([database, needed]) => {
      const [actual, wanted] = [placements[database], this.#wanted(database)]
      if (actual === PLACEMENT.unset || actual === wanted || !needed.has(wanted)) return []
      const [state, prefixOf] =
        actual === PLACEMENT.spread ? ['spread', homePrefix] : ['not spread', spreadPrefix]
      return (
        `Redis database ${database} is ${state} in this cluster, so Redis clients cannot see ` +
        `the keys below "${prefixOf(database)}"; restore them into a new cluster, or into an ` +
        'unused database with --prefix and --to-prefix'
      )
    })
  }
}
