import { type ByteReader, type ByteWriter, Malformed } from '../bytes.ts'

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

/** Layout: phase u8 · incomplete u8 · source (empty if unknown) · time (0 if none) · lagMs. */
export function writeStandby(writer: ByteWriter, standby: StandbyReport): void {
  const { phase, incomplete, source = '', time = 0, lagMs = 0 } = standby
  writer.u8(STANDBY_PHASES.indexOf(phase)).u8(incomplete ? 1 : 0)
  writer.text(source).figure(time).figure(lagMs)
}

export function readStandby(reader: ByteReader): StandbyReport {
  const phase = STANDBY_PHASES[reader.u8()]
  if (phase === undefined) throw new Malformed('a health report has an unknown phase of a standby')
  const [incomplete, source] = [reader.boolean(), reader.text(SOURCE_BYTES_MAX)]
  const [time, lagMs] = [reader.varint(), reader.varint()]
  return { phase, incomplete, ...(source !== '' && { source }), ...(time > 0 && { time, lagMs }) }
}
