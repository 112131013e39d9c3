import { Malformed } from '../bytes.ts'
import { ZONES } from '../cluster/preferences.ts'
import type { Codec } from '../commands/operation-codec.ts'
import { checked, choice, converted, type Layout, layout, varint } from '../encoding/layout.ts'
import { optional, struct } from '../encoding/struct.ts'
import { SETTINGS_BY_NAME } from './by-name.ts'
import { encodedByName, type NewSettings, rowsOf, SETTINGS, settingRows } from './table.ts'

interface Format {
  readonly tag: number
  readonly isNeeded: (settings: NewSettings) => boolean
  readonly fields: Layout<object>
}

const format = (tag: number, isNeeded: Format['isNeeded'], fields: object): Format => ({
  tag,
  isNeeded,
  fields: fields as Layout<object>
})

/** The value + 1, or 0 if it is unchanged. */
const NUMBER = converted(
  varint,
  (stored) => (stored === 0 ? undefined : stored - 1),
  (value) => (value ?? -1) + 1
)

function numbersUpTo(version: number) {
  const rows = settingRows().filter(({ type, since }) => type.range && since <= version)
  return Object.fromEntries(rows.map(({ field }) => [field, NUMBER]))
}

const oneOf = <T>(...values: readonly T[]) => choice(values, 'unknown value of a cluster setting')

const hasVersion = (version: number) => (settings: object) =>
  rowsOf(settings).some(({ since }) => since === version)

const VERSION_4 = checked(
  struct(numbersUpTo(4), {
    placement: oneOf(undefined, ...SETTINGS.placement.type.schema.enum),
    spares: oneOf(undefined, false, true),
    leaderZones: optional(ZONES)
  }),
  // An older node cannot read this tag, and only those settings make it wait for the upgrade.
  (settings) => !hasVersion(4)(settings) && 'a change has no setting of version 4'
)

const BY_NAME = converted(
  checked(SETTINGS_BY_NAME, (settings) => {
    const known = Object.keys(encodedByName(settings) ?? {}).length
    return (known === 0 || known < Object.keys(settings).length) && 'unknown cluster setting'
  }),
  (settings) => settings,
  (settings) => encodedByName(settings) ?? {}
)

/** Newest first. A change has the first format that it needs. */
const UP_TO_VERSION_4 = [
  format(17, hasVersion(4), VERSION_4),
  format(
    15,
    ({ leaderZones }) => leaderZones !== undefined,
    struct(numbersUpTo(3), { leaderZones: ZONES })
  ),
  format(14, hasVersion(3), struct(numbersUpTo(3))),
  format(4, () => true, struct(numbersUpTo(1)))
]
const UP_TO_VERSION_6 = [
  format(
    22,
    hasVersion(5),
    struct({ balance: oneOf(...SETTINGS.balance.type.schema.enum) }, nested(UP_TO_VERSION_4))
  ),
  ...UP_TO_VERSION_4
]
const FORMATS = [
  format(
    26,
    (settings) => encodedByName(settings) !== undefined,
    struct(BY_NAME, nested(UP_TO_VERSION_6))
  ),
  ...UP_TO_VERSION_6
]

const formatOf = (settings: object, formats = FORMATS) =>
  formats.find(({ isNeeded }) => isNeeded(settings)) as Format

function fieldsOf(tag: number, formats = FORMATS): Layout<object> {
  const found = formats.find((one) => one.tag === tag)
  if (found === undefined) throw new Malformed('unknown type of cluster settings')
  return found.fields
}

/** The older settings, as a whole change with its tag. */
function nested(formats: Format[]): Layout<object> {
  return layout({
    size: (settings) => 1 + formatOf(settings, formats).fields.size(settings),
    write(writer, settings) {
      const { tag, fields } = formatOf(settings, formats)
      fields.write(writer.u8(tag), settings)
    },
    read: (reader) => fieldsOf(reader.u8(), formats).read(reader)
  })
}

/** Changes all given settings atomically. */
export const SET_CODEC: Codec<{ readonly type: 'set'; readonly settings: NewSettings }> = {
  tags: FORMATS.map(({ tag }) => tag) as [number, ...number[]],
  tagOf: ({ settings }) => formatOf(settings).tag,
  size: ({ settings }) => 1 + formatOf(settings).fields.size(settings),
  write: (writer, { settings }, tag) => fieldsOf(tag).write(writer, settings),
  read(reader, tag) {
    const rows = rowsOf(fieldsOf(tag).read(reader))
    return { type: 'set', settings: Object.fromEntries(rows.map((row) => [row.field, row.value])) }
  }
}
