import { boolean, converted, list, pair, text, type ValueOf, varint } from '../encoding/layout.ts'
import { union, variant } from '../encoding/union.ts'

const ITEMS_MAX = 256
const TEXT = text(1_024)

const VALUE = union(
  'type',
  {
    number: variant(1, { value: varint }),
    boolean: variant(2, { value: boolean }),
    string: variant(3, { value: TEXT }),
    object: variant(4, { value: list(ITEMS_MAX, TEXT) })
  },
  () => 'unknown value of a cluster setting'
)

/**
 * The settings of version 7 and later, in a change and in the map. Each comes with its field name
 * and type, so that a client can read a map without loading the table of settings.
 */
export const SETTINGS_BY_NAME = converted(
  list(ITEMS_MAX, pair(TEXT, VALUE)),
  (entries): object => Object.fromEntries(entries.map(([field, { value }]) => [field, value])),
  (settings) =>
    Object.entries(settings).map(
      ([field, value]) => [field, { type: typeof value, value } as ValueOf<typeof VALUE>] as const
    )
)
