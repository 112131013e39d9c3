import { formatRoundedDuration } from '../../base/platform/units.ts'
import { standbyNoteOf } from '../../base/protocol/inspection/advice.ts'
import type { StandbyStatus } from '../../base/protocol/inspection/api.ts'

/** The lines of `keymesh status` for a standby. */
export function formatStandby(standby: StandbyStatus): readonly string[] {
  const { source, incomplete, time, lagMs = 0 } = standby
  const origin = source === undefined ? 'without a source yet' : `of cluster ${source}`
  const lag = lagMs < 2_000 ? `${lagMs}ms` : formatRoundedDuration(lagMs)
  const note = standbyNoteOf(standby)
  return [
    `standby     ${origin}; read-only${incomplete ? ', incomplete' : ''}`,
    ...(time === undefined ? [] : [`lag         ${lag}; copied up to ${new Date(time).toJSON()}`]),
    ...(note === undefined ? [] : [`hint        ${note}`])
  ]
}
