import type { Coroutine } from '../../base/platform/coroutine.ts'
import { failure, type OrFailure } from '../../base/protocol/errors.ts'
import { DATABASES } from '../../base/protocol/redis/databases.ts'
import { request } from '../operations/requests.ts'
import type { RequestOptions } from '../routing/calls/types.ts'
import type { RequestRouter } from '../routing/request-router.ts'
import { toByteString, toBytes } from './byte-string.ts'
import {
  arePlacements,
  CATALOG_DATABASE,
  homePrefix,
  NO_PLACEMENTS,
  PLACEMENT,
  type Placements
} from './key-layout.ts'

/** The cluster's Redis settings. They are stored in one key, as the concatenation of the fields. */
export interface Settings {
  readonly placements: Placements
  /** The flags of `notify-keyspace-events`. */
  readonly events: string
}

export type SettingsOutcome = OrFailure<{
  readonly settings: Settings
  readonly revision: number
  /** The log index at which the settings were current. */
  readonly applied: number
}>

type Caller = Pick<RequestRouter, 'call'>

export const DEFAULT_SETTINGS: Settings = { placements: NO_PLACEMENTS, events: '' }
const SETTINGS_NAME = `${homePrefix(CATALOG_DATABASE)}settings`
export const SETTINGS_KEY = toBytes(SETTINGS_NAME)
const OVERWRITTEN = failure('internal', `the key ${SETTINGS_NAME} does not hold Redis settings`)

export function parseSettings(text: string): Settings | undefined {
  const placements = text.slice(0, DATABASES)
  return arePlacements(placements) ? { placements, events: text.slice(DATABASES) } : undefined
}

export function* readSettings(caller: Caller, options: RequestOptions): Coroutine<SettingsOutcome> {
  const get = { kind: 'get', key: SETTINGS_KEY, consistency: 'strong' } as const
  const outcome = yield* request<'get'>(caller, get, options)
  if (!outcome.ok) return outcome
  const { record, applied } = outcome
  const settings = parseSettings(record === undefined ? NO_PLACEMENTS : toByteString(record.value))
  if (settings === undefined) return { ok: false, failure: OVERWRITTEN }
  return { ok: true, settings, revision: record?.revision ?? 0, applied }
}

/** Applies `change` atomically, and returns the resulting settings. */
export function* updateSettings(
  caller: Caller,
  options: RequestOptions,
  change: (settings: Settings) => Settings
): Coroutine<SettingsOutcome> {
  for (;;) {
    const read = yield* readSettings(caller, options)
    if (!read.ok) return read
    const settings = change(read.settings)
    if (textOf(settings) === textOf(read.settings)) return read
    const value = toBytes(textOf(settings))
    const operation = { type: 'put', key: SETTINGS_KEY, value, ifRevision: read.revision } as const
    const put = yield* request<'mutate'>(caller, { kind: 'mutate', operation }, options)
    if (!put.ok) return put
    const { result, applied } = put
    if (result.type === 'written') return { ok: true, settings, revision: result.revision, applied }
  }
}

/** Sets the placement of a database that has none yet. */
export function withPlacement(
  settings: Settings,
  database: number,
  placement: 'single' | 'spread'
): Settings {
  const placements = [...settings.placements]
  if (placements[database] === PLACEMENT.unset) placements[database] = PLACEMENT[placement]
  return { ...settings, placements: placements.join('') }
}

const textOf = ({ placements, events }: Settings): string => placements + events
