import { failure, type OrFailure } from '../../base/protocol/errors.ts'
import { DATABASES } from '../../base/protocol/redis/databases.ts'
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

export function readSettings(
  caller: Caller,
  options: RequestOptions,
  done: (outcome: SettingsOutcome) => void
): void {
  caller.call({ kind: 'get', key: SETTINGS_KEY, consistency: 'strong' }, options, (outcome) => {
    if (!outcome.ok) return done(outcome)
    const { record, applied } = outcome
    const text = record === undefined ? NO_PLACEMENTS : toByteString(record.value)
    const settings = parseSettings(text)
    if (settings === undefined) return done({ ok: false, failure: OVERWRITTEN })
    done({ ok: true, settings, revision: record?.revision ?? 0, applied })
  })
}

/** Applies `change` atomically, and reports the resulting settings. */
export function updateSettings(
  caller: Caller,
  options: RequestOptions,
  change: (settings: Settings) => Settings,
  done: (outcome: SettingsOutcome) => void
): void {
  readSettings(caller, options, (read) => {
    if (!read.ok) return done(read)
    const settings = change(read.settings)
    if (textOf(settings) === textOf(read.settings)) return done(read)
    const value = toBytes(textOf(settings))
    const operation = { type: 'put', key: SETTINGS_KEY, value, ifRevision: read.revision } as const
    caller.call({ kind: 'mutate', operation }, options, (outcome) => {
      if (!outcome.ok) done(outcome)
      else if (outcome.result.type === 'written') {
        done({ ok: true, settings, revision: outcome.result.revision, applied: outcome.applied })
      } else updateSettings(caller, options, change, done)
    })
  })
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
