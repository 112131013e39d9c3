import { boolean, choice, converted, figure, text } from '../encoding/layout.ts'
import { struct } from '../encoding/struct.ts'

/** The phases of a cursor, and `sealed` for a cluster that has none yet. */
export const STANDBY_PHASES = [
  'sealed',
  'following',
  'handing-over',
  'handed-over',
  'promoting'
] as const

/** What a sealed replica of partition 0 knows from the cursor. */
export interface StandbyReport {
  readonly phase: (typeof STANDBY_PHASES)[number]
  readonly incomplete: boolean
  readonly source?: string
  readonly time?: number
  readonly lagMs?: number
}

const SOURCE_BYTES_MAX = 32

export const STANDBY_REPORT = converted(
  struct({
    phase: choice(STANDBY_PHASES, 'a health report has an unknown phase of a standby'),
    incomplete: boolean,
    source: text(SOURCE_BYTES_MAX),
    time: figure,
    lagMs: figure
  }),
  ({ source, time, lagMs, ...state }): StandbyReport => ({
    ...state,
    ...(source !== '' && { source }),
    ...(time > 0 && { time, lagMs })
  }),
  ({ source = '', time = 0, lagMs = 0, ...state }) => ({ ...state, source, time, lagMs })
)
