// The types of cluster settings: which values each allows, and how they are written as text.

import { formatDuration, formatSize, parseDuration, parseSize } from '../../platform/units.ts'
import { ZONES_TEXT, zonesProblem } from '../cluster/preferences.ts'
import { MOVE_RATE_AUTO } from '../limits.ts'

type ChoiceSchema<T> = {
  readonly type: 'string'
  readonly enum: readonly T[]
  readonly title: string
}

export type SchemaOf<T> = { readonly title: string } & ([T] extends [number]
  ? { readonly type: 'integer'; readonly minimum: number; readonly maximum: number }
  : [T] extends [boolean]
    ? { readonly type: 'boolean' }
    : [T] extends [string]
      ? ChoiceSchema<T>
      : { readonly type: 'array'; readonly items: { readonly type: 'string' } })

export interface SettingType<T, Schema = SchemaOf<T>> {
  /** Stands for the value in the help of a command. */
  readonly placeholder: string
  /** Completes "must be" for text. The title of `schema` does so for JSON. */
  readonly expected: string
  readonly schema: Schema
  readonly range?: readonly [min: number, max: number]
  isValid(value: unknown): value is T
  /** The result may still be invalid. */
  parse(text: string): unknown
  format(value: T): string
  /** The cluster version that `value` needs, if it is newer than its setting. */
  since?(value: T): number | undefined
}

type Unit = Pick<SettingType<number>, 'placeholder' | 'parse' | 'format'> & {
  readonly noun: string
  readonly inJson: string
}

/** `limit` names the true maximum, if that depends on the cluster. */
const numbersIn =
  ({ noun, inJson, ...unit }: Unit) =>
  (min: number, max: number, limit?: string): SettingType<number> => ({
    ...unit,
    expected: `${noun} from ${unit.format(min)} to ${limit ?? unit.format(max)}`,
    schema: {
      type: 'integer',
      minimum: min,
      maximum: max,
      title: `${inJson} from ${min} to ${limit ?? max}`
    },
    range: [min, max],
    isValid: (value): value is number =>
      typeof value === 'number' && Number.isInteger(value) && value >= min && value <= max
  })

export const count = numbersIn({
  placeholder: 'N',
  noun: 'a whole number',
  inJson: 'a whole number',
  parse: (text) => (/^\d+$/.test(text) ? Number(text) : undefined),
  format: String
})

export const duration = numbersIn({
  placeholder: 'TIME',
  noun: 'a duration such as 1h30m,',
  inJson: 'a whole number of milliseconds',
  parse: (text) => (text === '0' || text === 'off' ? 0 : parseDuration(text)),
  format: (ms) => (ms === 0 ? '0' : formatDuration(ms))
})

export const size = numbersIn({
  placeholder: 'SIZE',
  noun: 'a size',
  inJson: 'a whole number of bytes',
  parse: parseSize,
  format: formatSize
})

/** A size per second, or `auto` from the cluster version `autoSince` on. */
export function rate(min: number, max: number, autoSince: number): SettingType<number> {
  const fixed = size(min, max)
  const title = `${fixed.schema.title}, or ${MOVE_RATE_AUTO} for auto`
  return {
    ...fixed,
    placeholder: 'SIZE|auto',
    expected: `${fixed.expected}, or auto`,
    schema: { ...fixed.schema, maximum: MOVE_RATE_AUTO, title },
    isValid: (value): value is number => value === MOVE_RATE_AUTO || fixed.isValid(value),
    parse: (text) => (text === 'auto' ? MOVE_RATE_AUTO : [parseSize(text)].find(fixed.isValid)),
    format: (bytes) => (bytes === MOVE_RATE_AUTO ? 'auto' : formatSize(bytes)),
    since: (bytes) => (bytes === MOVE_RATE_AUTO ? autoSince : undefined)
  }
}

export function oneOf<const T extends string>(
  ...choices: readonly T[]
): SettingType<T, ChoiceSchema<T>> {
  const expected = choices.join(' or ')
  return {
    placeholder: 'MODE',
    expected,
    schema: { type: 'string', enum: choices, title: expected },
    isValid: (value): value is T => choices.includes(value as T),
    parse: String,
    format: String
  }
}

export const onOrOff: SettingType<boolean> = {
  placeholder: 'on|off',
  expected: 'on or off',
  schema: { type: 'boolean', title: 'true or false' },
  isValid: (value) => typeof value === 'boolean',
  parse: (text) => (text === 'on' || text === 'off' ? text === 'on' : undefined),
  format: (isOn) => (isOn ? 'on' : 'off')
}

const ZONE = { type: 'string', title: 'a zone' } as const

export const zones: SettingType<readonly string[]> = {
  placeholder: 'ZONES',
  expected: `${ZONES_TEXT}, such as a,b, or '' for all`,
  schema: { type: 'array', items: ZONE, title: 'a list of zones' },
  isValid: (value): value is string[] =>
    Array.isArray(value) && value.every((zone) => typeof zone === 'string') && !zonesProblem(value),
  parse: (text) => (text === '' ? [] : text.split(',').map((zone) => zone.trim())),
  format: (names) => names.join(',')
}
